//! `Reclaim`: removes links and blobs that nobody used for a grace period.

use trow_raft_types::{Digest, RepoName, Variant};

use super::{Context, Effect, links, retention};
use crate::key::{self, Table, meta};
use crate::rows::Rows;
use crate::writer::Writer;

/// Removes what is still unused and was last wanted before state time `before`. It is checked again, because
/// there may have been a push since the leader made the list.
///
/// Only rows go. The files are removed later, when a node finds that the state does not know them.
pub(super) fn reclaim(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    links: &[(RepoName, Digest)],
    blobs: &[Digest],
    before: u64,
) -> Effect {
    // The blobs of a restore are unused until its end, which may take longer than their grace.
    if writer.has(Table::Meta, meta::RESTORING)? {
        return Ok(Ok(cx.index));
    }
    let blobs = if writer.backups()?.is_empty() { blobs } else { &[] };
    let before = before.min(cx.time);
    let is_blind = cx.planted.is(Variant::H6BlindReclaim);
    for (repo, digest) in links {
        let Some(row) = writer.link(repo, digest)? else { continue };
        let used = writer.has_prefix(Table::Use, &key::repo_digest(repo, digest))?;
        if (!used && row.linked_at.max(row.wanted_at) < before) || is_blind {
            // The blob has had its grace with the link. Lower levels give it another one.
            let since = if cx.reclaims() { row.wanted_at } else { cx.time };
            links::unlink(writer, cx, repo, digest, since)?;
        }
    }
    let is_over = |since: u64| since < before || (since == before && cx.reclaims());
    for digest in blobs {
        let Some(row) = writer.blob(digest)? else { continue };
        let is_kept_for_undo = writer.has_prefix(Table::DeletedUse, &key::digest(digest))?;
        if (row.unlinked_since.is_some_and(is_over) && !is_kept_for_undo) || is_blind {
            writer.set_blob(digest, None)?;
        }
    }
    Ok(Ok(cx.index))
}

/// `IndexUnused`. Each is checked again, and may be in the index already.
pub(super) fn index(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    links: &[(RepoName, Digest)],
    blobs: &[Digest],
    is_last: bool,
) -> Effect {
    for (repo, digest) in links {
        if let Some(row) = writer.link(repo, digest)?
            && !writer.is_released(repo, digest, &row)?
        {
            links::index(writer, cx, repo, digest, &row, &[])?;
        }
    }
    for digest in blobs {
        if let Some(since) = writer.blob(digest)?.and_then(|row| row.unlinked_since) {
            writer.mark(Table::UnlinkedBlob, &key::numbered(since, &key::digest(digest)))?;
        }
    }
    if !is_last || writer.has(Table::Meta, meta::INDEXED_AT)? {
        return Ok(Ok(cx.index));
    }
    writer.set_number(Table::Meta, meta::INDEXED_AT, cx.time)?;
    // Nobody noted pulls at the lower levels.
    retention::note_pulls(writer, cx, &[], true)
}
