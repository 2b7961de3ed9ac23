//! Finds the images that were imported under an upstream name, and determines which of them require a login.

use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Visibility};

use super::attachment::{Subject, has_only_cosign_layers};
use super::{resolve, with_parents};
use crate::UpstreamName;

/// The maximum number of attachments followed to their subjects. Tags can form a cycle.
const CHAIN_MAX: usize = 8;

/// The relation of a manifest to the others in its repository.
enum Role {
    Image,
    AttachedTo(Digest),
    /// An attachment whose subject is not in the repository.
    Detached,
    /// A cosign attachment whose tag has moved. It shares its layers with its successor.
    Replaced,
}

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
    Ok(resolve(view, &repo, reference)?.map(|digest| (repo, digest)))
}

/// Returns the visibility of a manifest, or `None` if it is unknown. An attachment without one has its subject's, and
/// is never more widely visible than its subject. If its subject cannot be found, it is not public by default.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn visibility(view: &View, repo: &RepoName, digest: &Digest) -> Result<Option<Visibility>, StateError> {
    let (mut digest, mut strictest) = (*digest, None);
    for _ in 0..CHAIN_MAX {
        let own = marked(view, repo, digest)?;
        strictest = strictest.max(own);
        match role(view, repo, &digest)? {
            Role::AttachedTo(subject) => digest = subject,
            Role::Image | Role::Detached if own.is_some() => return Ok(strictest),
            Role::Image => return Ok(strictest.filter(|strictest| *strictest != Visibility::Public)),
            Role::Detached | Role::Replaced => break,
        }
    }
    Ok(strictest.max(Some(Visibility::Restricted)))
}

/// Returns the least strict mark among a manifest and the indexes that list it.
fn marked(view: &View, repo: &RepoName, digest: Digest) -> Result<Option<Visibility>, StateError> {
    let mut marks = Vec::new();
    for digest in with_parents(view, repo, digest)? {
        marks.extend(view.manifest(repo, &digest)?.and_then(|row| row.marks.visibility));
    }
    Ok(marks.into_iter().min())
}

fn role(view: &View, repo: &RepoName, digest: &Digest) -> Result<Role, StateError> {
    let (tags, Some(row)) = (view.tags_of(repo, digest)?, view.manifest(repo, digest)?) else {
        return Ok(Role::Image);
    };
    let by_tag = || tags.iter().find_map(|tag| Subject::of_tag(tag, digest)?.digest());
    Ok(match row.subject.or_else(by_tag) {
        Some(subject) if view.manifest(repo, &subject)?.is_some() => Role::AttachedTo(subject),
        Some(_) => Role::Detached,
        None if tags.is_empty()
            && view.parents(repo, digest)?.is_empty()
            && view.body(digest)?.is_some_and(|body| has_only_cosign_layers(&body)) =>
        {
            Role::Replaced
        }
        None => Role::Image,
    })
}

/// Returns who can pull a manifest. One of unknown visibility requires a login, unless it was stored up to the log
/// index `public_until`, when that was not so.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn effective_visibility(
    view: &View,
    repo: &RepoName,
    digest: &Digest,
    public_until: u64,
) -> Result<Visibility, StateError> {
    Ok(match visibility(view, repo, digest)? {
        Some(marked) => marked,
        None if view.manifest(repo, digest)?.is_some_and(|row| row.index <= public_until) => {
            Visibility::Public
        }
        None => Visibility::Restricted,
    })
}
