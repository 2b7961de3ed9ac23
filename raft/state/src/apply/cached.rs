//! Commands for manifests in the pull-through cache.
//!
//! A cached repository has manifests, tags and edges, but no links, because each node caches blobs
//! independently. Each cached manifest records when it was last requested. The total size of cached
//! manifests and their tags is tracked and limited. The proposer is responsible for checking that a tag
//! still matches the upstream registry.

use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, Rejection, RepoName, Tag};

use super::{Context, Effect, manifests, pins, tags};
use crate::key::{self, Table, meta};
use crate::limits::{CACHED_MAX, CACHED_TAGS_MAX, RECLAIMED_TAGS_MAX};
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{StateError, row};

/// The feature level that introduced the cache.
const CACHE_LEVEL: u64 = 2;

/// Returns whether the repository rejects pushes because it belongs to the pull-through cache. Content
/// pushed under such a name before the cache was introduced remains readable.
pub(super) fn is_read_only(writer: &Writer<'_>, repo: &RepoName) -> Result<bool, StateError> {
    Ok(repo.is_cached() && writer.number(Table::Meta, meta::LEVEL)? >= CACHE_LEVEL)
}

/// Applies `PutCached`. Two nodes may fetch the same manifest, so a command that changes nothing succeeds
/// regardless of the tag revision it saw, and returns the index of the earlier entry.
pub(super) fn put(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    manifest: &NewManifest,
    tag: Option<&(Tag, u64)>,
) -> Effect {
    if !repo.is_cached() {
        return Ok(Err(Rejection::Invalid));
    }
    let digest = &manifest.digest;
    if let Some((tag, seen)) = tag
        && let Err(rejection) = check_revision(writer, repo, digest, (tag, *seen))?
    {
        return Ok(Err(rejection));
    }
    let at = key::repo_digest(repo, digest);
    let weight = |writer: &Writer<'_>| -> Result<u64, StateError> {
        Ok(writer.manifest(repo, digest)?.map_or(0, |row| row.weight()))
    };
    // A manifest pushed before the cache was introduced may already have tags, which count from now on.
    let tags = tag_count(writer, repo, digest)?;
    let is_known = writer.has(Table::Cached, &at)?;
    let before = if is_known { weight(writer)? } else { 0 };
    let new = if is_known { 0 } else { row::ManifestRow::weight_of(manifest) + row::TAG_WEIGHT * tags };
    if let Err(rejection) = check_capacity(writer, repo, digest, tag.map(|(tag, _)| tag), new)? {
        return Ok(Err(rejection));
    }
    let stored = manifests::store(writer, cx, repo, manifest, cx.push_order(None))?;
    touch(writer, cx, &at)?;
    let after = weight(writer)? + if is_known { 0 } else { row::TAG_WEIGHT * tags };
    writer.count_cached(after, before)?;
    let moved = match tag {
        Some((tag, _)) => Some(set_tag(writer, cx, repo, tag, digest)?),
        None => None,
    };
    Ok(Ok(moved.unwrap_or(stored)))
}

/// Applies `TagCached`. Like `put`, but for a manifest that is already cached.
pub(super) fn put_tag(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    (tag, seen): (&Tag, u64),
) -> Effect {
    if !repo.is_cached() {
        return Ok(Err(Rejection::Invalid));
    }
    if !writer.is_cached(repo, digest)? {
        return Ok(Err(Rejection::NotFound));
    }
    if let Err(rejection) = check_revision(writer, repo, digest, (tag, seen))? {
        return Ok(Err(rejection));
    }
    if let Err(rejection) = check_capacity(writer, repo, digest, Some(tag), 0)? {
        return Ok(Err(rejection));
    }
    touch(writer, cx, &key::repo_digest(repo, digest))?;
    Ok(Ok(set_tag(writer, cx, repo, tag, digest)?))
}

/// Checks that the tag is still at revision `seen` or already points to `digest`.
fn check_revision(
    writer: &Writer<'_>,
    repo: &RepoName,
    digest: &Digest,
    (tag, seen): (&Tag, u64),
) -> Result<Result<(), Rejection>, StateError> {
    let now = writer.tag(repo, tag)?;
    let current = now.as_ref().map(|row| row.digest);
    let is_so = current == Some(*digest) || now.map_or(0, |row| row.revision) == seen;
    Ok(if is_so { Ok(()) } else { Err(Rejection::ConditionFailed { current }) })
}

/// Checks that the cache limits allow a manifest of `new` bytes (0 if already counted) and its new tag.
fn check_capacity(
    writer: &Writer<'_>,
    repo: &RepoName,
    digest: &Digest,
    tag: Option<&Tag>,
    new: u64,
) -> Result<Result<(), Rejection>, StateError> {
    let mut more = new;
    if let Some(tag) = tag {
        let now = writer.tag(repo, tag)?.map(|row| row.digest);
        if now != Some(*digest) && tag_count(writer, repo, digest)? >= CACHED_TAGS_MAX {
            return Ok(Err(Rejection::TooMany { limit: CACHED_TAGS_MAX }));
        }
        let is_counted = match now {
            // The tag is included in `new` or was already counted.
            Some(now) => now == *digest || writer.is_cached(repo, &now)?,
            None => false,
        };
        more += if is_counted { 0 } else { row::TAG_WEIGHT };
    }
    let is_over = more > 0 && writer.number(Table::Meta, meta::CACHED_BYTES)? + more > CACHED_MAX;
    Ok(if is_over { Err(Rejection::TooMany { limit: CACHED_MAX }) } else { Ok(()) })
}

/// Points the tag to a cached manifest and accounts for the tag's size.
fn set_tag(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    tag: &Tag,
    digest: &Digest,
) -> Result<u64, StateError> {
    let is_counted = match writer.tag(repo, tag)? {
        Some(now) => writer.is_cached(repo, &now.digest)?,
        None => false,
    };
    let index = tags::set(writer, cx, repo, tag, digest, cx.push_order(None))?;
    if !is_counted {
        writer.count_cached(row::TAG_WEIGHT, 0)?;
    }
    Ok(index)
}

/// Returns the number of tags that point to the manifest.
fn tag_count(writer: &Writer<'_>, repo: &RepoName, digest: &Digest) -> Result<u64, StateError> {
    writer.count_prefix(Table::TagOf, &key::repo_digest(repo, digest))
}

/// Sets the manifest's last request time to now.
fn touch(writer: &mut Writer<'_>, cx: &Context<'_>, at: &[u8]) -> Result<(), StateError> {
    writer.set_number(Table::Cached, at, cx.time)
}

/// Applies `DropCached`, ignoring manifests that are already removed.
pub(super) fn drop_all(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digests: &[Digest],
) -> Effect {
    if !repo.is_cached() {
        return Ok(Err(Rejection::Invalid));
    }
    for digest in digests {
        manifests::remove(writer, cx, repo, digest)?;
    }
    Ok(Ok(cx.index))
}

/// Applies `MakeCachedPrivate`.
pub(super) fn make_private(writer: &mut Writer<'_>, cx: &Context<'_>, repo: &RepoName) -> Effect {
    if !repo.is_cached() {
        return Ok(Err(Rejection::Invalid));
    }
    let prefix = key::repo(repo);
    for digest in writer.suffixes(Table::Manifest, &prefix)? {
        let at = [&prefix[..], &digest].concat();
        if let Some(mut row) = writer.row::<row::ManifestRow>(Table::Manifest, &at)?
            && row.marks.visibility.take().is_some()
        {
            writer.put_row(Table::Manifest, &at, &row)?;
        }
    }
    Ok(Ok(cx.index))
}

/// Applies `WantCached`, without recreating manifests that have since been removed.
pub(super) fn want(writer: &mut Writer<'_>, cx: &Context<'_>, manifests: &[(RepoName, Digest)]) -> Effect {
    for (repo, digest) in manifests {
        let at = key::repo_digest(repo, digest);
        if writer.has(Table::Cached, &at)? {
            touch(writer, cx, &at)?;
        }
    }
    Ok(Ok(cx.index))
}

/// Applies `ReclaimCached`. Rechecks each manifest, because it may have been requested since the leader
/// built the list. Stops after `RECLAIMED_TAGS_MAX` tags; the leader then proposes the rest again.
pub(super) fn reclaim(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    manifests: &[(RepoName, Digest)],
    before: u64,
) -> Effect {
    let mut tags = 0;
    for (repo, digest) in manifests {
        if tags >= RECLAIMED_TAGS_MAX {
            break;
        }
        let at = key::repo_digest(repo, digest);
        let is_old =
            writer.has(Table::Cached, &at)? && writer.number(Table::Cached, &at)? < before.min(cx.time);
        // A child is removed only after its parents, so an index in use keeps its images.
        if is_old && !writer.has_prefix(Table::Child, &at)? && !pins::is_pinned(writer, repo, digest)? {
            tags += tag_count(writer, repo, digest)?;
            manifests::remove(writer, cx, repo, digest)?;
        }
    }
    Ok(Ok(cx.index))
}
