//! Commands for manifests and their edges to blobs and child manifests.
//!
//! Each edge is a separate row, because reference counts could drift. A manifest's blobs are linked in its
//! repository and its children exist, unless it is sparse, is cached from an upstream registry, or a child
//! was deleted by force. A foreign layer has an edge even if it is not linked, so a layer pushed after its
//! manifest is referenced immediately.

use std::collections::BTreeMap;

use trow_raft_types::command::{NewManifest, SAFE_DEFAULTS_LEVEL, TagCondition};
use trow_raft_types::{Digest, PushOrder, Reference, Rejection, RepoName, Tag};

use super::tags::{check_condition, set};
use super::{Context, Effect, foreign_layers, links, replication, undo};
use crate::key::{self, Table};
use crate::row::{self, ManifestRow, Row as _};
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{StateError, indexes};

/// The maximum number of digests in a rejection. Outcomes are stored, so they must be small.
const REJECTED_DIGESTS_MAX: usize = 100;

/// The arguments of `PutManifest`.
pub(super) struct Put<'c> {
    pub(super) repo: &'c RepoName,
    pub(super) manifest: &'c NewManifest,
    pub(super) tags: &'c [Tag],
    pub(super) condition: Option<TagCondition>,
    pub(super) sparse: bool,
}

/// Stores the manifest and points the tags to it. Returns the earlier entry's index if nothing changes.
pub(super) fn put(writer: &mut Writer<'_>, cx: &Context<'_>, put: &Put<'_>) -> Effect {
    if let Some(rejection) = rejection(writer, put)? {
        return Ok(Err(rejection));
    }
    let order = cx.push_order(put.manifest.source_order);
    let stored = store(writer, cx, put.repo, put.manifest, order)?;
    let mut moved = None;
    for tag in put.tags {
        moved = moved.max(Some(set(writer, cx, put.repo, tag, &put.manifest.digest, order)?));
    }
    Ok(Ok(moved.unwrap_or(stored)))
}

fn rejection(writer: &Writer<'_>, put: &Put<'_>) -> Result<Option<Rejection>, StateError> {
    if let Some(condition) = put.condition {
        if put.tags.is_empty() {
            return Ok(Some(Rejection::Invalid));
        }
        for tag in put.tags {
            if let Err(rejection) = check_condition(writer, put.repo, tag, condition)? {
                return Ok(Some(rejection));
            }
        }
    }
    if put.sparse {
        return Ok(None);
    }
    let mut digests = Vec::new();
    for blob in &put.manifest.blobs {
        if digests.len() < REJECTED_DIGESTS_MAX && !links::is_usable(writer, put.repo, blob)? {
            digests.push(*blob);
        }
    }
    if !digests.is_empty() {
        return Ok(Some(Rejection::BlobsUnknown { digests }));
    }
    for child in put.manifest.children.iter().filter(|_| !put.manifest.marks.is_sparse) {
        let there = writer.has(Table::Manifest, &key::repo_digest(put.repo, child))?;
        if digests.len() < REJECTED_DIGESTS_MAX && !there {
            digests.push(*child);
        }
    }
    Ok((!digests.is_empty()).then_some(Rejection::ManifestsUnknown { digests }))
}

/// Writes the manifest and its edges. Returns the index of the entry that last changed it. `order` is
/// ignored if the manifest already exists.
pub(super) fn store(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    new: &NewManifest,
    order: Option<PushOrder>,
) -> Result<u64, StateError> {
    let (at, body) = (key::repo_digest(repo, &new.digest), key::digest(&new.digest));
    // If no repository has the body, this one cannot have the manifest. A new manifest thus costs one read.
    let is_known = writer.has_prefix(Table::BodyIn, &body)?;
    let old = if is_known { writer.manifest(repo, &new.digest)? } else { None };
    match old {
        // Pushing the manifest again cancels its pending expiry.
        Some(_) => drop(writer.remove(Table::Due, &key::pin(repo, &Reference::Digest(new.digest)))?),
        None => drop(undo::discard_manifest(writer, repo, &new.digest)?),
    }
    let mut row = ManifestRow {
        media_type: new.media_type.clone(),
        artifact_type: new.artifact_type.clone(),
        subject: new.subject,
        pushed_at: cx.now,
        by: cx.actor.to_owned(),
        size: new.bytes.len() as u64,
        index: cx.index,
        blobs: new.blobs.clone(),
        children: new.children.clone(),
        foreign_layers: new.foreign_layers.clone().unwrap_or_default(),
        order,
        marks: new.marks,
        deleted_children: old.as_ref().map(|old| old.deleted_children.clone()).unwrap_or_default(),
    };
    if new.foreign_layers.is_none() {
        foreign_layers::queue_if_late(writer, cx, &at)?;
    }
    if let Some(old) = &old {
        (row.pushed_at, row.by, row.index) = (old.pushed_at, old.by.clone(), old.index);
        (row.order, row.marks) = (old.order, new.marks.or(old.marks));
        if new.foreign_layers.is_none() {
            row.foreign_layers.clone_from(&old.foreign_layers);
        }
        if row == *old {
            return Ok(old.index);
        }
        // The body is unchanged, so the media type or the marks differ, or another version parsed it differently.
        (row.index, row.order) = (cx.index, cx.ordered(old.push_order()));
        remove_edges(writer, cx, repo, &new.digest, old)?;
        writer.put_row(Table::Manifest, &at, &row)?;
    } else {
        writer.put_new(Table::Manifest, &at, &row.encode())?;
        if !is_known {
            writer.put_new(Table::Body, &body, &new.bytes)?;
        }
        writer.mark_new(Table::BodyIn, &key::digest_repo(&new.digest, repo))?;
    }
    writer.entry_changes.image(repo, None, &new.digest);
    writer.entry_changes.describe(repo, &new.digest, &row);
    // These rows are new: either the manifest did not exist or its edges were just removed.
    for blob in row.referenced_blobs() {
        writer.mark_new(Table::Use, &key::edge(repo, blob, &new.digest))?;
        links::unindex(writer, cx, repo, blob)?;
    }
    for child in &row.children {
        writer.mark_new(Table::Child, &key::edge(repo, child, &new.digest))?;
    }
    if let (Some(subject), Some(descriptor)) = (&row.subject, &new.descriptor) {
        writer.put_new(Table::Referrer, &key::edge(repo, subject, &new.digest), descriptor)?;
    }
    Ok(row.index)
}

/// Removes a manifest's edges and starts the grace period of links that lose their last reference.
fn remove_edges(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    row: &ManifestRow,
) -> Result<(), StateError> {
    for blob in row.referenced_blobs() {
        writer.remove(Table::Use, &key::edge(repo, blob, digest))?;
        if !writer.has_prefix(Table::Use, &key::repo_digest(repo, blob))? {
            links::release(writer, cx, repo, blob)?;
        }
    }
    for child in &row.children {
        writer.remove(Table::Child, &key::edge(repo, child, digest))?;
    }
    if let Some(subject) = &row.subject {
        writer.remove(Table::Referrer, &key::edge(repo, subject, digest))?;
    }
    Ok(())
}

/// Applies `DeleteManifest`. Also removes its tags, and its body if no other repository has it.
pub(super) fn delete(writer: &mut Writer<'_>, cx: &Context<'_>, repo: &RepoName, digest: &Digest) -> Effect {
    // The cache can fetch a platform again.
    if cx.level >= SAFE_DEFAULTS_LEVEL
        && !repo.is_cached()
        && writer.manifest(repo, digest)?.is_some()
        && indexes::first_needing(writer, repo, digest)?.is_some()
    {
        return Ok(Err(Rejection::InUse));
    }
    Ok(if remove(writer, cx, repo, digest)? { Ok(cx.index) } else { Err(Rejection::NotFound) })
}

/// Applies `DeleteUnchanged`.
pub(super) fn delete_unchanged(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    seen: u64,
) -> Effect {
    let (at, mut changed_at) = (key::repo_digest(repo, digest), 0);
    for tag in writer.collect(Table::TagOf, &at, |name, _| std::str::from_utf8(name).ok()?.parse().ok())? {
        changed_at = writer.tag(repo, &tag)?.map_or(changed_at, |row| changed_at.max(row.revision));
    }
    for parent in writer.collect(Table::Child, &at, |parent, _| key::only_digest(parent))? {
        changed_at = writer.manifest(repo, &parent)?.map_or(changed_at, |row| changed_at.max(row.index));
    }
    if changed_at > seen {
        return Ok(Err(Rejection::ConditionFailed { current: Some(*digest) }));
    }
    delete(writer, cx, repo, digest)
}

/// Applies `DeleteMany`.
pub(super) fn delete_many(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    manifests: &[Digest],
    links: &[Digest],
) -> Effect {
    for digest in manifests {
        remove(writer, cx, repo, digest)?;
    }
    record_deletions(writer, cx, manifests.iter().map(|digest| (repo, digest)))?;
    for digest in links {
        // Links that are already removed or referenced again are skipped.
        let _ = links::delete(writer, cx, repo, digest)?;
    }
    Ok(Ok(cx.index))
}

/// Records removed manifests in the remaining indexes that list them.
pub(super) fn record_deletions<'m>(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    manifests: impl Iterator<Item = (&'m RepoName, &'m Digest)>,
) -> Result<(), StateError> {
    let mut deleted = BTreeMap::<_, Vec<Digest>>::new();
    for (repo, digest) in manifests {
        if cx.level >= SAFE_DEFAULTS_LEVEL && !repo.is_cached() {
            let at = key::repo_digest(repo, digest);
            for index in writer.collect(Table::Child, &at, |parent, _| key::only_digest(parent))? {
                deleted.entry((repo, index)).or_default().push(*digest);
            }
        }
    }
    deleted
        .into_iter()
        .try_for_each(|((repo, index), children)| add_deleted_children(writer, repo, &index, children))
}

/// Records that an index had these children, which distinguishes them from platforms that a sparse index never had.
pub(super) fn add_deleted_children(
    writer: &mut Writer<'_>,
    repo: &RepoName,
    index: &Digest,
    children: Vec<Digest>,
) -> Result<(), StateError> {
    let Some(mut row) = writer.manifest(repo, index)?.filter(|_| !children.is_empty()) else { return Ok(()) };
    row.deleted_children.extend(children);
    row.deleted_children.sort_unstable();
    row.deleted_children.dedup();
    writer.put_row(Table::Manifest, &key::repo_digest(repo, index), &row)
}

/// Removes the manifest, its edges and its tags. Returns whether it existed.
pub(super) fn remove(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<bool, StateError> {
    let Some(row) = writer.manifest(repo, digest)? else {
        return Ok(false);
    };
    let prefix = key::repo_digest(repo, digest);
    let tags: Vec<Tag> =
        writer.collect(Table::TagOf, &prefix, |name, _| std::str::from_utf8(name).ok()?.parse().ok())?;
    for tag in &tags {
        super::tags::remove(writer, cx, repo, tag)?;
    }
    writer.entry_changes.image(repo, None, digest);
    writer.entry_changes.describe(repo, digest, &row);
    undo::keep_manifest(writer, cx, repo, digest, &row)?;
    replication::record::deletion(writer, cx, repo, &Reference::Digest(*digest), *digest, row.subject)?;
    writer.remove(Table::Due, &key::pin(repo, &Reference::Digest(*digest)))?;
    remove_edges(writer, cx, repo, digest, &row)?;
    writer.remove(Table::Manifest, &prefix)?;
    writer.remove(Table::BodyIn, &key::digest_repo(digest, repo))?;
    let body = key::digest(digest);
    if !writer.has_prefix(Table::BodyIn, &body)? {
        writer.remove(Table::Body, &body)?;
        writer.remove(Table::Pulled, &body)?;
    }
    if repo.is_cached() && writer.remove(Table::Cached, &prefix)? {
        writer.count_cached(0, row.weight() + row::TAG_WEIGHT * tags.len() as u64)?;
    }
    Ok(true)
}
