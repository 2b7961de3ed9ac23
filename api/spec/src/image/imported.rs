//! Finds the images that were imported under an upstream name, and determines which of them require a login.

use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Visibility};

use super::attachment::Subject;
use super::with_parents;
use crate::UpstreamName;

/// The maximum number of attachments followed to their subjects. Tags can form a cycle.
const CHAIN_MAX: usize = 8;

/// Returns the repository and digest of the imported manifest that a pull of `name` and `reference` returns.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn find(
    view: &View,
    name: &UpstreamName,
    reference: &Reference,
) -> Result<Option<(RepoName, Digest)>, StateError> {
    let Some(repo) = name.imported() else { return Ok(None) };
    let digest = match reference {
        Reference::Tag(tag) => view.tag(&repo, tag)?.map(|row| row.digest),
        Reference::Digest(digest) => view.manifest(&repo, digest)?.map(|_| *digest),
    };
    Ok(digest.map(|digest| (repo, digest)))
}

/// Returns the visibility of a manifest, or `None` if it is unknown. An attachment without one has its subject's, and
/// is never more widely visible than its subject.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn visibility(view: &View, repo: &RepoName, digest: &Digest) -> Result<Option<Visibility>, StateError> {
    let (mut chain, mut next) = (Vec::new(), Some(*digest));
    while let Some(digest) = next.filter(|_| chain.len() < CHAIN_MAX) {
        chain.push(marked(view, repo, digest)?);
        next = subject(view, repo, &digest)?;
    }
    let strictest = chain.iter().flatten().max().copied();
    let is_image_known = chain.last().is_some_and(Option::is_some);
    Ok(strictest.filter(|strictest| is_image_known || *strictest != Visibility::Public))
}

/// Returns the least strict mark among a manifest and the indexes that list it.
fn marked(view: &View, repo: &RepoName, digest: Digest) -> Result<Option<Visibility>, StateError> {
    let mut marks = Vec::new();
    for digest in with_parents(view, repo, digest)? {
        marks.extend(view.manifest(repo, &digest)?.and_then(|row| row.marks.visibility));
    }
    Ok(marks.into_iter().min())
}

/// Returns the manifest in the same repository that this one is attached to.
fn subject(view: &View, repo: &RepoName, digest: &Digest) -> Result<Option<Digest>, StateError> {
    let by_tag = view.tags_of(repo, digest)?.iter().find_map(|tag| Subject::of_tag(tag, digest)?.digest());
    let Some(subject) = view.manifest(repo, digest)?.and_then(|row| row.subject).or(by_tag) else {
        return Ok(None);
    };
    Ok(view.manifest(repo, &subject)?.map(|_| subject))
}

/// Returns whether an imported image with this visibility requires a login.
pub fn requires_login(visibility: Option<Visibility>, has_users: bool) -> bool {
    visibility.map_or(has_users, |visibility| visibility != Visibility::Public)
}
