//! The definition of what an image consists of.
//!
//! | Part | What it is | Where |
//! |---|---|---|
//! | blobs | the config and all layers; a foreign layer is optional, and counts if the repository has it | [`blobs`] |
//! | child manifests | what an index lists, at any depth | [`parts`] |
//! | attachments | manifests that name an image, a child or another attachment as their subject, by a `subject` field or by their tag, in any repository | [`attachment`] |
//!
//! A push records blobs and children as references in the metadata. Garbage collection, quotas, backups and the check
//! of immutable tags follow those references. Retention, purge, undelete and export call this module.
//!
//! Attachments only widen what is kept and copied. They are never a reason to delete something, or to grant access.

pub mod attachment;
pub mod contents;
mod layers;

use std::collections::BTreeSet;

use trow_raft_state::{ManifestRow, StateError, View};
use trow_raft_types::{Digest, RepoName};

pub use layers::{blobs, is_listed_as_foreign, unreferenced_layers, users_of};

/// The manifests `roots` and all that they list, as far as the repository has them or can restore them.
///
/// # Errors
/// The state cannot be read.
pub fn parts(
    view: &View,
    repo: &RepoName,
    roots: impl IntoIterator<Item = Digest>,
) -> Result<Vec<(Digest, ManifestRow)>, StateError> {
    let (mut next, mut seen, mut parts) = (Vec::from_iter(roots), BTreeSet::new(), Vec::new());
    while let Some(digest) = next.pop() {
        if !seen.insert(digest) {
            continue;
        }
        let row = match view.manifest(repo, &digest)? {
            None => view.deleted(repo, &digest)?.map(|deleted| deleted.manifest),
            stored => stored,
        };
        if let Some(row) = row {
            next.extend(&row.children);
            parts.push((digest, row));
        }
    }
    Ok(parts)
}

/// The manifest, followed by every index of the repository that it is a part of.
///
/// # Errors
/// The state cannot be read.
pub fn with_parents(view: &View, repo: &RepoName, digest: Digest) -> Result<Vec<Digest>, StateError> {
    let (mut next, mut seen, mut found) = (vec![digest], BTreeSet::new(), Vec::new());
    while let Some(digest) = next.pop() {
        found.push(digest);
        next.extend(view.parents(repo, &digest)?.into_iter().filter(|parent| seen.insert(*parent)));
    }
    Ok(found)
}
