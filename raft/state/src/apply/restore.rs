//! `Restore`: restores deleted manifests and previous tag targets.

use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, Reference, Rejection, RepoName, Tag};

use super::{Context, Effect, links, manifests, retention, tags};
use crate::StateError;
use crate::key::{self, Table};
use crate::row::{DeletedManifest, FormerTag, Row as _};
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `Restore`, leaving manifests that already exist unchanged.
pub(super) fn restore(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    manifests: &[Digest],
    tags: &[(Tag, Digest, u64)],
) -> Effect {
    for digest in manifests.iter().chain(tags.iter().map(|(_, digest, _)| digest)) {
        let at = key::repo_digest(repo, digest);
        let comes_back = manifests.contains(digest) && writer.has(Table::Deleted, &at)?;
        if !comes_back && !writer.has(Table::Manifest, &at)? {
            return Ok(Err(Rejection::ManifestsUnknown { digests: vec![*digest] }));
        }
    }
    for (tag, _, seen) in tags {
        let current = writer.tag(repo, tag)?;
        if current.as_ref().map_or(0, |row| row.revision) != *seen {
            return Ok(Err(Rejection::ConditionFailed { current: current.map(|row| row.digest) }));
        }
    }
    for digest in manifests {
        restore_manifest(writer, cx, repo, digest)?;
    }
    for (tag, digest, _) in tags {
        // A restored tag must not displace a newer one when retention rules are evaluated.
        let last = writer
            .collect(Table::FormerTag, &key::former_tags(repo, tag), |_, row| FormerTag::decode(row))?
            .pop();
        let (now, order) = last
            .filter(|last| last.was_deleted && last.tag.digest == *digest)
            .map_or((cx.now, cx.push_order(None)), |last| (last.tag.at, cx.ordered(last.tag.push_order())));
        tags::set(writer, &Context { now, ..*cx }, repo, tag, digest, order)?;
        writer.remove(Table::Due, &key::pin(repo, &Reference::Digest(*digest)))?;
    }
    // The manifests' pull times were discarded when they were deleted.
    retention::record_pulls(writer, cx, manifests, false)
}

fn restore_manifest(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<(), StateError> {
    let deleted = writer.row(Table::Deleted, &key::repo_digest(repo, digest))?;
    let Some(DeletedManifest { manifest, body, descriptor, .. }) = deleted else { return Ok(()) };
    for blob in &manifest.blobs {
        // A sparse manifest may reference blobs that were never pushed.
        if writer.blob(blob)?.is_some() {
            links::link(writer, cx, repo, blob)?;
        }
    }
    for layer in &manifest.foreign_layers {
        if writer.has(Table::DeletedUse, &key::deleted_use(layer, repo, digest))?
            && writer.blob(layer)?.is_some()
        {
            links::link(writer, cx, repo, layer)?;
        }
    }
    let order = cx.ordered(manifest.push_order());
    let as_pushed = Context { now: manifest.pushed_at, actor: &manifest.by, ..*cx };
    let new = NewManifest {
        digest: *digest,
        media_type: manifest.media_type,
        artifact_type: manifest.artifact_type,
        bytes: body,
        blobs: manifest.blobs,
        children: manifest.children,
        subject: manifest.subject,
        descriptor,
        foreign_layers: Some(manifest.foreign_layers),
        source_order: None,
        marks: manifest.marks,
    };
    manifests::store(writer, &as_pushed, repo, &new, order)?;
    manifests::add_deleted_children(writer, repo, digest, manifest.deleted_children)
}
