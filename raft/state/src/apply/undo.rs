//! Retains deleted manifests and previous tag targets so that they can be restored, and expires them later.
//!
//! A deleted manifest has an edge to each of its blobs, which prevents their garbage collection. Cached
//! content is not retained, because the upstream registry has it.

use trow_raft_types::limits::STEP;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::{Context, Effect, links};
use crate::StateError;
use crate::key::{self, Table};
use crate::row::{ChangeInfo, DeletedManifest, FormerTag, ManifestRow, TagRow};
use crate::rows::Rows;
use crate::writer::Writer;

/// Retains a manifest that is about to be removed.
pub(super) fn keep_manifest(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
    row: &ManifestRow,
) -> Result<(), StateError> {
    let Some(ending) = start_undo_period(writer, cx, repo, &Reference::Digest(*digest))? else {
        return Ok(());
    };
    let body = writer.get(Table::Body, &key::digest(digest))?.ok_or(StateError::Row { table: "body" })?;
    let descriptor = match &row.subject {
        Some(subject) => writer.get(Table::Referrer, &key::edge(repo, subject, digest))?.map(Into::into),
        None => None,
    };
    for blob in &row.blobs {
        writer.mark(Table::DeletedUse, &key::deleted_use(blob, repo, digest))?;
    }
    // Restoring the manifest must not give the repository a layer that only other repositories had.
    for layer in &row.foreign_layers {
        if writer.has(Table::Link, &key::repo_digest(repo, layer))? {
            writer.mark(Table::DeletedUse, &key::deleted_use(layer, repo, digest))?;
        }
    }
    let deleted = DeletedManifest { change: ending, manifest: row.clone(), body: body.into(), descriptor };
    writer.put_row(Table::Deleted, &key::repo_digest(repo, digest), &deleted)
}

/// Retains a tag's previous target.
pub(super) fn keep_tag(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    name: &Tag,
    tag: TagRow,
    was_deleted: bool,
) -> Result<(), StateError> {
    let Some(ending) = start_undo_period(writer, cx, repo, &Reference::Tag(name.clone()))? else {
        return Ok(());
    };
    let former = FormerTag { change: ending, tag, was_deleted };
    writer.put_row(Table::FormerTag, &key::former_tag(repo, name, cx.index), &former)
}

/// Starts the undo period for a manifest or tag. Returns `None` if it is not retained.
fn start_undo_period(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    what: &Reference,
) -> Result<Option<ChangeInfo>, StateError> {
    if !cx.supports_gc() || repo.is_cached() {
        return Ok(None);
    }
    writer.set_number(Table::Undo, &key::numbered(cx.index, &key::pin(repo, what)), cx.time)?;
    Ok(Some(ChangeInfo { index: cx.index, time: cx.time, at: cx.now, by: cx.actor.to_owned() }))
}

/// Removes all rows of a deleted manifest, if it exists, and returns its blobs.
pub(super) fn discard_manifest(
    writer: &mut Writer<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Vec<Digest>, StateError> {
    let at = key::repo_digest(repo, digest);
    let Some(deleted) = writer.row::<DeletedManifest>(Table::Deleted, &at)? else { return Ok(Vec::new()) };
    writer.remove(Table::Deleted, &at)?;
    let reference = key::pin(repo, &Reference::Digest(*digest));
    writer.remove(Table::Undo, &key::numbered(deleted.change.index, &reference))?;
    for blob in deleted.manifest.referenced_blobs() {
        writer.remove(Table::DeletedUse, &key::deleted_use(blob, repo, digest))?;
    }
    Ok(deleted.manifest.referenced_blobs().copied().collect())
}

/// Discards a deleted manifest and the links that existed only for it.
fn expire_manifest(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<(), StateError> {
    for blob in discard_manifest(writer, repo, digest)? {
        if let Some(link) = writer.link(repo, &blob)?
            && writer.is_released(repo, &blob, &link)?
            && !writer.has_prefix(Table::DeletedUse, &[key::digest(&blob), key::repo(repo)].concat())?
        {
            links::unlink(writer, cx, repo, &blob, link.wanted_at)?;
        }
    }
    Ok(())
}

/// Applies `GiveUpUndo`.
pub(super) fn expire(writer: &mut Writer<'_>, cx: &Context<'_>, through: u64) -> Effect {
    let mut oldest = Vec::new();
    writer.scan(Table::Undo, &[], Some(&key::index(through.saturating_add(1))), &mut |key, _| {
        oldest.push(key.to_vec());
        Ok(oldest.len() < STEP)
    })?;
    for at in oldest {
        let parts = key::split_number(&at).and_then(|(index, rest)| Some((index, key::split_pin(rest)?)));
        match parts.ok_or(StateError::Row { table: "undo" })? {
            (_, (repo, Reference::Digest(digest))) => expire_manifest(writer, cx, &repo, &digest)?,
            (index, (repo, Reference::Tag(tag))) => {
                writer.remove(Table::FormerTag, &key::former_tag(&repo, &tag, index))?;
            }
        }
        writer.remove(Table::Undo, &at)?;
    }
    Ok(Ok(cx.index))
}
