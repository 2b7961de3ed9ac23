//! Commands that commit blobs, settle them on their owners and mark them as lost.

use trow_raft_types::{Digest, Evidence, Rejection, RepoName, Variant};

use super::evidence::confirmed_replicas;
use super::{Context, Effect, links};
use crate::row::BlobRow;
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `CommitBlob`: records the blob and links it in `repo`, if W members store it.
pub(super) fn commit(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    size: u64,
    evidence: &[Evidence],
) -> Effect {
    let holders = confirmed_replicas(writer, cx, digest, evidence)?;
    let enough = if cx.planted.is(Variant::C1ThinEvidence) { 1 } else { holders.write_quorum };
    if holders.count() < enough {
        return Ok(Err(Rejection::StaleEvidence { needed: holders.write_quorum as u32 }));
    }
    let mut row = match writer.blob(digest)? {
        Some(known) if known.size != size => return Ok(Err(Rejection::SizeDiffers { known: known.size })),
        Some(known) => known,
        None => BlobRow { size, away: Vec::new(), lost: false, unlinked_since: None, evidence_at: cx.index },
    };
    holders.record_in(cx, &mut row);
    writer.set_blob(digest, Some(&row))?;
    links::link(writer, cx, repo, digest)?;
    Ok(Ok(cx.index))
}

/// Applies `SettleBlobs`: clears a blob's away replicas if W owners store it, and otherwise records the
/// confirmed replicas. Rejected if it has no effect.
pub(super) fn settle(writer: &mut Writer<'_>, cx: &Context<'_>, blobs: &[(Digest, Vec<Evidence>)]) -> Effect {
    let mut needed = 0;
    let mut counted = blobs.is_empty();
    for (digest, evidence) in blobs {
        let Some(mut row) = writer.blob(digest)? else { continue };
        let holders = confirmed_replicas(writer, cx, digest, evidence)?;
        needed = holders.write_quorum as u32;
        if holders.record_in(cx, &mut row) {
            writer.set_blob(digest, Some(&row))?;
            counted = true;
        }
    }
    Ok(if counted { Ok(cx.index) } else { Err(Rejection::StaleEvidence { needed }) })
}

/// The feature level from which a blob is not marked as lost if its partition gained an owner after the
/// members were queried.
const NEW_OWNER_CHECK_LEVEL: u32 = 4;

/// Applies `SetLost`: marks blobs that no member had when queried, unless there is newer evidence. A blob
/// whose partition has since gained an owner is skipped, because that owner was not queried.
pub(super) fn set_lost(writer: &mut Writer<'_>, cx: &Context<'_>, digests: &[Digest], seen: u64) -> Effect {
    for digest in digests {
        let Some(mut row) = writer.blob(digest)? else { continue };
        let owners = writer.partition(digest.partition())?.owners;
        let moved = cx.level >= NEW_OWNER_CHECK_LEVEL && owners.iter().any(|owner| owner.added_at > seen);
        if row.evidence_at <= seen && !row.lost && !moved {
            row.lost = true;
            writer.set_blob(digest, Some(&row))?;
        }
    }
    Ok(Ok(cx.index))
}
