//! Proposes metadata changes on behalf of clients.

use std::time::Duration;

use trow_api_policy::access::{Caller, Permissions};
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Digest, Outcome, Rejection, RepoName, Tag, TagPatterns};

use super::errors;
use crate::auth::unauthorized;

/// How long a delete waits for the other nodes to apply it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Proposes `command` on behalf of `actor`, and returns the index of its log entry.
pub(super) async fn propose(metadata: &Metadata, actor: &str, command: Command) -> Result<u64, Error> {
    errors::outcome(metadata.propose(actor, command).await.map_err(errors::from_propose_error)?)
}

/// Like [`propose`], but also waits for every reachable member to apply the change.
pub(super) async fn propose_everywhere(
    metadata: &Metadata,
    actor: &str,
    command: Command,
) -> Result<u64, Error> {
    let index = propose(metadata, actor, command).await?;
    wait_for_propagation(metadata, index).await;
    Ok(index)
}

/// Like [`propose`], but fails if the change would move or remove one of the immutable tags `fixed` of `repo`.
/// The error message then includes `remedy`.
pub(super) async fn propose_with_immutable_tags(
    metadata: &Metadata,
    actor: &str,
    command: Command,
    (repo, fixed): (&RepoName, TagPatterns),
    remedy: &str,
) -> Result<u64, Error> {
    let applied = metadata
        .propose_with_immutable_tags(actor, command, fixed)
        .await
        .map_err(errors::from_propose_error)?;
    if let Outcome::Rejected(Rejection::TagStays { tag, digest }) = &applied.outcome {
        return Err(immutable(repo, tag, digest, remedy));
    }
    errors::outcome(applied)
}

/// Returns the error for a push to a tag that the caller must not move. An anonymous client gets a challenge if a login
/// could help, because oras and regctl send their credentials only after one.
pub(crate) fn unmovable(
    permissions: &Permissions,
    repo: &RepoName,
    tag: &Tag,
    digest: &Digest,
    remedy: &str,
) -> Error {
    if *permissions.caller() == Caller::Anonymous && !permissions.rules().immutable_tags(repo).contains(tag) {
        return unauthorized(format!(
            "authentication required: moving the tag {repo}:{tag} requires `push` permission"
        ));
    }
    immutable(repo, tag, digest, remedy)
}

/// Returns the error for a change to an immutable tag that points to `digest`.
fn immutable(repo: &RepoName, tag: &Tag, digest: &Digest, remedy: &str) -> Error {
    Error::new(Problem::Denied, format!("{repo}:{tag} is immutable and points to {digest}: {remedy}"))
}

/// Waits up to [`PROPAGATION_TIMEOUT`] for every reachable member to apply the entry `index`.
pub(super) async fn wait_for_propagation(metadata: &Metadata, index: u64) {
    metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
}
