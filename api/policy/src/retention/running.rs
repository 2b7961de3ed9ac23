//! Which workloads run an image, according to the last list in the metadata. Kubernetes is not asked here.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::image;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::Running;
use trow_raft_types::{Digest, Reference, RepoName};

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

/// The users of the manifest, and of every image that shares a child manifest with it.
///
/// Runtimes identify an image by its config, and report any digest under which they have seen that config: the platform
/// manifest, its index, or another index that lists it.
///
/// # Errors
/// The state cannot be read.
pub fn users(view: &View, repo: &RepoName, digest: &Digest) -> Result<Vec<Running>, StateError> {
    let mut users = BTreeMap::new();
    for (part, _) in image::parts(view, repo, [*digest])? {
        users.extend(users_of_part(view, part)?.into_iter().map(|one| ((one.digest, one.via.clone()), one)));
    }
    Ok(users.into_values().collect())
}

/// The users of a manifest and of the indexes that list it, in any repository.
pub(super) fn users_of_part(view: &View, part: Digest) -> Result<Vec<Running>, StateError> {
    let mut images = BTreeSet::from([part]);
    for repo in view.repos_with_manifest(&part)? {
        images.extend(image::with_parents(view, &repo, part)?);
    }
    let mut users = Vec::new();
    for image in &images {
        users.extend(view.running(Some(image))?);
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
        format!("{repo}@{digest} is used by {names}; use `trow delete --force` to delete it anyway")
    }))
}
