//! `AddForeignLayers`: the migration that adds missing references from manifests to their foreign layers.
//!
//! The state machine never parses manifests, so the leader reads them and proposes the references. The scan
//! position is replicated, so a new leader resumes from it. Every step is idempotent.

use trow_raft_types::command::{DATA_SAFETY_LEVEL, ForeignLayers, ScanProgress};
use trow_raft_types::{Digest, RepoName};

use super::{Context, Effect, links};
use crate::StateError;
use crate::key::{self, Table, meta, migration};
use crate::row::DeletedManifest;
use crate::rows::Rows;
use crate::writer::Writer;

pub(super) fn add(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    manifests: &[ForeignLayers],
    progress: &ScanProgress,
) -> Effect {
    for one in manifests {
        let at = key::repo_digest(&one.repo, &one.manifest);
        add_to_stored(writer, cx, one, &at)?;
        add_to_deleted(writer, one, &at)?;
        writer.remove(Table::Migration, &migration::key(migration::LATE, &at))?;
    }
    if writer.has(Table::Meta, meta::LAYERS_MIGRATED)? {
        return Ok(Ok(cx.index));
    }
    writer.remove_prefix(Table::Migration, &[migration::CURSOR])?;
    match progress {
        ScanProgress::Through(repo, digest) => {
            writer.mark(
                Table::Migration,
                &migration::key(migration::CURSOR, &key::repo_digest(repo, digest)),
            )?;
        }
        ScanProgress::Complete => {
            writer.remove_prefix(Table::Migration, &[migration::RESCUED])?;
            writer.set_number(Table::Meta, meta::LAYERS_MIGRATED, cx.index)?;
        }
    }
    Ok(Ok(cx.index))
}

/// Queues the manifest at `at` for migration if its entry was proposed before the feature level was raised
/// and committed afterwards.
pub(super) fn queue_if_late(writer: &mut Writer<'_>, cx: &Context<'_>, at: &[u8]) -> Result<(), StateError> {
    if cx.level >= DATA_SAFETY_LEVEL {
        writer.mark(Table::Migration, &migration::key(migration::LATE, at))?;
    }
    Ok(())
}

fn add_to_stored(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    ForeignLayers { repo, manifest, layers }: &ForeignLayers,
    at: &[u8],
) -> Result<(), StateError> {
    let Some(mut row) = writer.manifest(repo, manifest)? else { return Ok(()) };
    for layer in layers {
        writer.mark(Table::Use, &key::edge(repo, layer, manifest))?;
        links::unindex(writer, cx, repo, layer)?;
        if is_rescued(writer, repo, layer)? {
            links::link(writer, cx, repo, layer)?;
        }
    }
    row.foreign_layers = union(&row.foreign_layers, layers);
    writer.put_row(Table::Manifest, at, &row)
}

fn add_to_deleted(
    writer: &mut Writer<'_>,
    ForeignLayers { repo, manifest, layers }: &ForeignLayers,
    at: &[u8],
) -> Result<(), StateError> {
    let Some(mut row) = writer.row::<DeletedManifest>(Table::Deleted, at)? else { return Ok(()) };
    for layer in layers {
        if writer.has(Table::Link, &key::repo_digest(repo, layer))? || is_rescued(writer, repo, layer)? {
            writer.mark(Table::DeletedUse, &key::deleted_use(layer, repo, manifest))?;
        }
    }
    row.manifest.foreign_layers = union(&row.manifest.foreign_layers, layers);
    writer.put_row(Table::Deleted, at, &row)
}

/// Returns whether the layer had no links and was awaiting collection when the migration reached it.
///
/// The store does not record which repositories linked it, so it is relinked in every repository whose
/// manifests list it. A layer that other repositories still link is not rescued: listing a digest must not
/// grant access to their blobs.
fn is_rescued(writer: &mut Writer<'_>, repo: &RepoName, layer: &Digest) -> Result<bool, StateError> {
    if repo.is_cached() || writer.has(Table::Meta, meta::LAYERS_MIGRATED)? {
        return Ok(false);
    }
    let Some(blob) = writer.blob(layer)? else { return Ok(false) };
    let mark = migration::key(migration::RESCUED, &key::digest(layer));
    if blob.unlinked_since.is_some() {
        writer.mark(Table::Migration, &mark)?;
    }
    writer.has(Table::Migration, &mark)
}

fn union(known: &[Digest], added: &[Digest]) -> Vec<Digest> {
    let mut all = [known, added].concat();
    all.sort_unstable();
    all.dedup();
    all
}
