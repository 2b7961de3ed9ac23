//! Which workloads run an image, according to the last list in the metadata. Kubernetes is not asked here.

use std::collections::BTreeSet;

use trow_raft::command::Running;
use trow_raft::{Digest, Reference, RepoName, StateError, View};

/// The manifest that a reference names in the repository, if there is one.
///
/// # Errors
/// The state cannot be read.
pub fn resolve(view: &View, repo: &RepoName, reference: &Reference) -> Result<Option<Digest>, StateError> {
    Ok(match reference {
        Reference::Tag(tag) => view.tag(repo, tag)?.map(|row| row.digest),
        Reference::Digest(digest) => view.manifest(repo, digest)?.map(|_| *digest),
    })
}

/// The users of the manifest, of indexes that list it, and of what it lists: runtimes report either digest.
///
/// # Errors
/// The state cannot be read.
pub fn users(view: &View, repo: &RepoName, digest: &Digest) -> Result<Vec<Running>, StateError> {
    let children = view.manifest(repo, digest)?.map(|row| row.children).unwrap_or_default();
    let mut users = Vec::new();
    for related in view.parents(repo, digest)?.iter().chain(&children).chain([digest]) {
        users.extend(view.running(Some(related))?);
    }
    Ok(users)
}

/// The message with which a manual delete is refused, if workloads use the manifest.
///
/// # Errors
/// The state cannot be read.
pub fn refusal(view: &View, repo: &RepoName, digest: &Digest) -> Result<Option<String>, StateError> {
    let mut names = BTreeSet::new();
    for one in users(view, repo, digest)? {
        let lately = if one.gone_since.is_some() { " (in the last 14 days)" } else { "" };
        names.extend(one.users.iter().map(|user| format!("{user}{lately}")));
    }
    let names = names.into_iter().collect::<Vec<_>>().join(", ");
    Ok((!names.is_empty()).then(|| {
        format!("{repo}@{digest} is used by {names}; `trow delete --force` deletes it all the same")
    }))
}
