//! Blobs: committed, settled on their owners, lost.

use trow_raft_types::{Digest, Evidence, Refusal, RepoName, Variant};

use super::evidence::holders;
use super::{Context, Effect, links};
use crate::row::BlobRow;
use crate::rows::Rows;
use crate::writer::Writer;

/// `CommitBlob`: if W members hold the blob, it exists from now on and is linked in `repo`.
pub(super) fn commit(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    size: u64,
    evidence: &[Evidence],
) -> Effect {
    let holders = holders(writer, cx, digest, evidence)?;
    let enough = if cx.planted.is(Variant::C1ThinEvidence) { 1 } else { holders.needed };
    if holders.count() < enough {
        return Ok(Err(Refusal::StaleEvidence { needed: holders.needed as u32 }));
    }
    let mut row = match writer.blob(digest)? {
        Some(known) if known.size != size => return Ok(Err(Refusal::SizeDiffers { known: known.size })),
        Some(known) => known,
        None => BlobRow { size, away: Vec::new(), lost: false, unlinked_since: None, evidence_at: cx.index },
    };
    holders.note(cx, &mut row);
    writer.set_blob(digest, Some(&row))?;
    links::link(writer, cx, repo, digest)?;
    Ok(Ok(cx.index))
}

/// `SettleBlobs`: a blob that W owners hold needs no away holders. If fewer do, they are noted all the same.
/// Refused if it has no effect.
pub(super) fn settle(writer: &mut Writer<'_>, cx: &Context<'_>, blobs: &[(Digest, Vec<Evidence>)]) -> Effect {
    let mut needed = 0;
    let mut counted = blobs.is_empty();
    for (digest, evidence) in blobs {
        let Some(mut row) = writer.blob(digest)? else { continue };
        let holders = holders(writer, cx, digest, evidence)?;
        needed = holders.needed as u32;
        if holders.note(cx, &mut row) {
            writer.set_blob(digest, Some(&row))?;
            counted = true;
        }
    }
    Ok(if counted { Ok(cx.index) } else { Err(Refusal::StaleEvidence { needed }) })
}

/// From this feature level on, a blob is not lost if its partition got a new owner since the members were
/// asked.
const MOVED: u32 = 4;

/// `SetLost`: no member had the blobs when it was asked, and there was no evidence of them since. If there is
/// a new owner since then, it was not asked, and the blob does not count as lost.
pub(super) fn set_lost(writer: &mut Writer<'_>, cx: &Context<'_>, digests: &[Digest], seen: u64) -> Effect {
    for digest in digests {
        let Some(mut row) = writer.blob(digest)? else { continue };
        let owners = writer.partition(digest.partition())?.owners;
        let moved = cx.level >= MOVED && owners.iter().any(|owner| owner.added_at > seen);
        if row.evidence_at <= seen && !row.lost && !moved {
            row.lost = true;
            writer.set_blob(digest, Some(&row))?;
        }
    }
    Ok(Ok(cx.index))
}
