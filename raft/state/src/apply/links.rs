//! Links, which record the repositories from which a blob may be pulled.
//!
//! A link that no manifest in its repository references is removed after a grace period in cluster time. The
//! period starts when the link is created, is requested or loses its last reference. Unreferenced links are
//! indexed by that time.

use trow_raft_types::{Digest, Rejection, RepoName};

use super::{Context, Effect};
use crate::StateError;
use crate::key::{self, Table};
use crate::row::{LinkRow, Row as _};
use crate::rows::Rows;
use crate::writer::Writer;

/// Links the blob, which must have a row, or restarts the grace period of an existing link.
pub(super) fn link(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<(), StateError> {
    if touch(writer, cx, repo, digest)? {
        return Ok(());
    }
    let row = LinkRow { linked_at: cx.time, wanted_at: cx.time };
    // The link did not exist, so neither does its reverse index row.
    writer.put_new(Table::Link, &key::repo_digest(repo, digest), &row.encode())?;
    writer.mark_new(Table::LinkedIn, &key::digest_repo(digest, repo))?;
    index(writer, cx, repo, digest, &row, &[])?;
    if let Some(mut blob) = writer.blob(digest)?
        && blob.unlinked_since.take().is_some()
    {
        writer.set_blob(digest, Some(&blob))?;
    }
    Ok(())
}

/// Removes the link. If it was the blob's last, the blob's grace period starts at cluster time `since`.
pub(super) fn unlink(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    since: u64,
) -> Result<(), StateError> {
    unindex(writer, cx, repo, digest)?;
    writer.remove(Table::Link, &key::repo_digest(repo, digest))?;
    writer.remove(Table::LinkedIn, &key::digest_repo(digest, repo))?;
    if !writer.has_prefix(Table::LinkedIn, &key::digest(digest))?
        && let Some(mut blob) = writer.blob(digest)?
    {
        blob.unlinked_since = Some(since);
        writer.set_blob(digest, Some(&blob))?;
    }
    Ok(())
}

/// Restarts a link's grace period. Returns whether the link exists.
pub(super) fn touch(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<bool, StateError> {
    restart_grace(writer, cx, repo, digest, &[])
}

/// Starts the grace period of a link that has lost its last reference.
pub(super) fn release(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<(), StateError> {
    restart_grace(writer, cx, repo, digest, key::RELEASED).map(drop)
}

fn restart_grace(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    mark: &[u8],
) -> Result<bool, StateError> {
    let Some(mut row) = writer.link(repo, digest)? else {
        return Ok(false);
    };
    if row.wanted_at != cx.time {
        unindex(writer, cx, repo, digest)?;
        row.wanted_at = cx.time;
        writer.put_row(Table::Link, &key::repo_digest(repo, digest), &row)?;
    }
    index(writer, cx, repo, digest, &row, mark)?;
    Ok(true)
}

/// Adds the link to the unused-link index unless it is referenced. Even a new link may be referenced, by a
/// sparse manifest.
pub(super) fn index(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    row: &LinkRow,
    mark: &[u8],
) -> Result<(), StateError> {
    let at = key::repo_digest(repo, digest);
    if cx.supports_gc() && !writer.has_prefix(Table::Use, &at)? {
        writer.put(Table::UnusedLink, &key::numbered(row.wanted_at, &at), mark)?;
    }
    Ok(())
}

/// Removes the link from the unused-link index.
pub(super) fn unindex(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<(), StateError> {
    if cx.supports_gc()
        && let Some(row) = writer.link(repo, digest)?
    {
        writer.remove(Table::UnusedLink, &key::numbered(row.wanted_at, &key::repo_digest(repo, digest)))?;
    }
    Ok(())
}

/// Returns whether the blob can be pulled, mounted and referenced by manifests in `repo`.
pub(super) fn is_usable(writer: &Writer<'_>, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
    let linked = writer.has(Table::Link, &key::repo_digest(repo, digest))?;
    Ok(linked && writer.blob(digest)?.is_some_and(|blob| !blob.lost))
}

/// Applies `MountBlob`.
pub(super) fn mount(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    from: &RepoName,
    to: &RepoName,
    digest: &Digest,
) -> Effect {
    if !is_usable(writer, from, digest)? {
        return Ok(Err(Rejection::NotFound));
    }
    link(writer, cx, to, digest)?;
    Ok(Ok(cx.index))
}

/// Applies `WantLinks`, without recreating links that have since been removed.
pub(super) fn want(writer: &mut Writer<'_>, cx: &Context<'_>, links: &[(RepoName, Digest)]) -> Effect {
    let mut found = links.is_empty();
    for (repo, digest) in links {
        if is_usable(writer, repo, digest)? {
            found |= touch(writer, cx, repo, digest)?;
        }
    }
    Ok(if found { Ok(cx.index) } else { Err(Rejection::NotFound) })
}

/// Applies `DeleteLink`.
pub(super) fn delete(writer: &mut Writer<'_>, cx: &Context<'_>, repo: &RepoName, digest: &Digest) -> Effect {
    let at = key::repo_digest(repo, digest);
    if !writer.has(Table::Link, &at)? {
        return Ok(Err(Rejection::NotFound));
    }
    if writer.has_prefix(Table::Use, &at)? {
        return Ok(Err(Rejection::InUse));
    }
    unlink(writer, cx, repo, digest, cx.time)?;
    Ok(Ok(cx.index))
}
