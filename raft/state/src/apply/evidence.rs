//! Determines from evidence which members store a blob.
//!
//! A blob is committed only if W members have verified and fsynced it in their current generation. A fence
//! increments the generation, which invalidates earlier evidence. Evidence from a leaving member does not
//! count for new blobs, but does prove that a blob marked as lost still exists.

use std::collections::BTreeSet;

use trow_raft_types::{Digest, Evidence, MemberState, NodeId, Variant};

use super::Context;
use crate::StateError;
use crate::row::BlobRow;
use crate::rows::Rows;
use crate::writer::Writer;

/// The members with a confirmed replica of one blob.
pub(super) struct Replicas {
    pub(super) owners: BTreeSet<NodeId>,
    pub(super) others: BTreeSet<NodeId>,
    /// Leaving members, on which no new blob may depend.
    leaving: BTreeSet<NodeId>,
    /// The write quorum W.
    pub(super) write_quorum: usize,
}

/// Returns the distinct members whose evidence is currently valid.
pub(super) fn confirmed_replicas(
    writer: &Writer<'_>,
    cx: &Context<'_>,
    digest: &Digest,
    evidence: &[Evidence],
) -> Result<Replicas, StateError> {
    let partition = writer.partition(digest.partition())?;
    let counted = writer.counted()?;
    let mut holders = Replicas {
        owners: BTreeSet::new(),
        others: BTreeSet::new(),
        leaving: BTreeSet::new(),
        write_quorum: writer.write_quorum()?,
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

impl Replicas {
    /// Returns the number of replicas that count towards W.
    pub(super) fn count(&self) -> usize {
        self.owners.len() + self.others.len()
    }

    /// Records the replicas in `row`. Returns whether the row was updated.
    pub(super) fn record_in(&self, cx: &Context<'_>, row: &mut BlobRow) -> bool {
        // A leaving member that has a lost blob must remain until the owners have copied it.
        let found = row.lost.then_some(&self.leaving).into_iter().flatten();
        if self.count() == 0 && found.clone().next().is_none() {
            return false;
        }
        row.evidence_at = cx.index;
        if self.owners.len() >= self.write_quorum {
            row.away.clear();
        } else {
            let away: BTreeSet<NodeId> = row.away.iter().chain(&self.others).chain(found).copied().collect();
            row.away = away.into_iter().collect();
        }
        row.lost = false;
        true
    }
}
