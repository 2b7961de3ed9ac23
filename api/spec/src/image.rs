//! Defines the parts of an image.
//!
//! | Part | Definition | See |
//! |---|---|---|
//! | blobs | the config and all layers; an optional foreign layer counts if the repository has it | [`blobs`] |
//! | child manifests | the manifests that an index lists, at any depth | [`with_descendants`] |
//! | attachments | manifests in any repository whose `subject` field or tag refers to an image, a child or another attachment | [`attachment`] |
//!
//! A push records blobs and children as references in the metadata store. Garbage collection, quotas, backups
//! and the tag immutability check follow those references. Retention, purge, undelete and export use this
//! module.
//!
//! Attachments only extend the content that is kept and copied. They never cause a deletion, or grant access to
//! their subject.

pub mod attachment;
pub mod contents;
pub mod imported;
pub mod incomplete;
mod layers;

use std::collections::BTreeSet;

use trow_raft_state::{ManifestRow, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

pub use layers::{blobs, is_listed_as_foreign, manifests_referencing, unreferenced_layers};

/// Resolves a reference to the digest of a manifest in `repo`, if it exists.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn resolve(view: &View, repo: &RepoName, reference: &Reference) -> Result<Option<Digest>, StateError> {
    Ok(match reference {
        Reference::Tag(tag) => view.tag(repo, tag)?.map(|row| row.digest),
        Reference::Digest(digest) => view.manifest(repo, digest)?.map(|_| *digest),
    })
}

/// Returns the `roots` and all their descendants, limited to manifests that the repository has or can undelete.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn with_descendants(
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

/// Returns `digest`, followed by every index in the repository that contains it, directly or indirectly.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn with_parents(view: &View, repo: &RepoName, digest: Digest) -> Result<Vec<Digest>, StateError> {
    let (mut next, mut seen, mut found) = (vec![digest], BTreeSet::new(), Vec::new());
    while let Some(digest) = next.pop() {
        found.push(digest);
        next.extend(view.parents(repo, &digest)?.into_iter().filter(|parent| seen.insert(*parent)));
    }
    Ok(found)
}

/// Returns the names by which clients pull a manifest: its tags and those of its indexes, or else its digest.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn names(view: &View, repo: &RepoName, digest: Digest) -> Result<BTreeSet<String>, StateError> {
    let mut names = BTreeSet::new();
    for manifest in with_parents(view, repo, digest)? {
        names.extend(view.tags_of(repo, &manifest)?.iter().map(|tag| format!("{repo}:{tag}")));
    }
    if names.is_empty() && view.manifest(repo, &digest)?.is_some() {
        names.insert(format!("{repo}@{digest}"));
    }
    Ok(names)
}

/// Returns why a manifest cannot be deleted, if an index needs it.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn needed_message(view: &View, repo: &RepoName, digest: &Digest) -> Result<Option<String>, StateError> {
    if repo.is_cached() || view.manifest(repo, digest)?.is_none() {
        return Ok(None);
    }
    let Some(index) = view.index_needing(repo, digest)? else { return Ok(None) };
    let by_digest = format!("{repo}@{index}");
    let tagged = names(view, repo, index)?.pop_first().filter(|name| *name != by_digest);
    let tagged = tagged.map(|name| format!(" ({name})")).unwrap_or_default();
    Ok(Some(format!(
        "the index {by_digest}{tagged} lists this manifest and could not be pulled without it: delete only the \
         manifest's tag, as `crane delete` and `trow delete` do, or delete the index first"
    )))
}
