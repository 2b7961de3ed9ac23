//! Which members hold a blob, according to their evidence.
//!
//! A blob exists only if W members have verified and fsynced it in the current generation of their store. A
//! fence raises the generation and so makes earlier evidence void. The evidence of a member that leaves does
//! not count for new blobs, but it does show that a lost blob is still there.

use std::collections::BTreeSet;

use trow_raft_types::{Digest, Evidence, MemberState, NodeId, Variant};

use super::Context;
use crate::StateError;
use crate::row::BlobRow;
use crate::rows::Rows;
use crate::writer::Writer;

/// The holders of one blob.
pub(super) struct Holders {
    pub(super) owners: BTreeSet<NodeId>,
    pub(super) others: BTreeSet<NodeId>,
    /// Holders that leave, on which no new blob may depend.
    leaving: BTreeSet<NodeId>,
    /// W.
    pub(super) needed: usize,
}

/// The distinct members whose evidence is valid now.
pub(super) fn holders(
    writer: &Writer<'_>,
    cx: &Context<'_>,
    digest: &Digest,
    evidence: &[Evidence],
) -> Result<Holders, StateError> {
    let partition = writer.partition(digest.partition())?;
    let counted = writer.counted()?;
    let mut holders = Holders {
        owners: BTreeSet::new(),
        others: BTreeSet::new(),
        leaving: BTreeSet::new(),
        needed: writer.needed()?,
    };
    for one in evidence {
        let Some(member) = writer.member(one.node)? else { continue };
        let current = member.generation == one.generation || cx.planted.is(Variant::C2OldEvidence);
        if member.state == MemberState::Joining || !current {
            continue;
        }
        if !counted.contains(&one.node) && !cx.planted.is(Variant::C8LeaverHolds) {
            holders.leaving.insert(one.node);
        } else if partition.owned_by(one.node) {
            holders.owners.insert(one.node);
        } else if !cx.planted.is(Variant::H1OwnersOnly) {
            holders.others.insert(one.node);
        }
    }
    Ok(holders)
}

impl Holders {
    /// How many count toward W.
    pub(super) fn count(&self) -> usize {
        self.owners.len() + self.others.len()
    }

    /// Notes the holders in `row`. Returns whether that has any effect.
    pub(super) fn note(&self, cx: &Context<'_>, row: &mut BlobRow) -> bool {
        // A lost blob was found on a member that leaves. It must stay until the owners have the blob.
        let found = row.lost.then_some(&self.leaving).into_iter().flatten();
        if self.count() == 0 && found.clone().next().is_none() {
            return false;
        }
        row.evidence_at = cx.index;
        if self.owners.len() >= self.needed {
            row.away.clear();
        } else {
            let away: BTreeSet<NodeId> = row.away.iter().chain(&self.others).chain(found).copied().collect();
            row.away = away.into_iter().collect();
        }
        row.lost = false;
        true
    }
}
