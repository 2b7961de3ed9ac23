//! Garbage collection of links and blobs that have been unreferenced for the grace period.

use trow_raft_types::{Digest, RepoName, Variant};

use super::{Context, Effect, links, retention};
use crate::key::{self, Table, meta};
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `Reclaim`: removes links and blobs that are still unreferenced and were last requested before
/// cluster time `before`. Each is rechecked, because a push may have occurred since the leader built the list.
///
/// Only rows are removed. Each node deletes the files later, with this entry as its evidence (C2).
pub(super) fn reclaim(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    links: &[(RepoName, Digest)],
    blobs: &[Digest],
    before: u64,
) -> Effect {
    // A restore's blobs are unreferenced until it completes, which may take longer than their grace period.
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
            // The link's grace period also counts for the blob. Lower feature levels start a second one.
            let since = if cx.supports_gc() { row.wanted_at } else { cx.time };
            links::unlink(writer, cx, repo, digest, since)?;
        }
    }
    let is_over = |since: u64| since < before || (since == before && cx.supports_gc());
    for digest in blobs {
        let Some(row) = writer.blob(digest)? else { continue };
        let is_kept_for_undo = writer.has_prefix(Table::DeletedUse, &key::digest(digest))?;
        if (row.unlinked_since.is_some_and(is_over) && !is_kept_for_undo) || is_blind {
            writer.set_blob(digest, None)?;
        }
    }
    Ok(Ok(cx.index))
}

/// Applies `IndexUnused`. Each link and blob is rechecked, and may already be indexed.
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
    // Pulls were not recorded at lower feature levels.
    retention::record_pulls(writer, cx, &[], true)
}
