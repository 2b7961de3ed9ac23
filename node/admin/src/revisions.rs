//! The earlier revisions of the access, image and retention policies.

use trow_api_admin::types::policy::{PolicyHistory, PolicyResponse, PolicyRevision};
use trow_api_policy::declaration::PolicyName;
use trow_raft_consensus::Metadata;
use trow_raft_state::{PolicyKind, RevisionRow};

use super::apply::owner;
use super::blob::rfc3339;
use super::error::AdminError;
use super::metadata::read_or_stale;

pub(super) async fn history(metadata: &Metadata, kind: PolicyKind) -> Result<PolicyHistory, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let describe = |(revision, RevisionRow { at, by, size })| PolicyRevision {
        revision,
        at: rfc3339(at).filter(|_| at > 0),
        by: Some(by).filter(|by| !by.is_empty()),
        bytes: size,
    };
    Ok(PolicyHistory { revisions: view.revisions(kind)?.into_iter().rev().map(describe).collect(), stale })
}

/// Returns `revision` of a policy, or the result of `current` if no revision is requested.
pub(super) async fn get(
    metadata: &Metadata,
    name: PolicyName,
    revision: Option<u64>,
    current: impl Future<Output = Result<PolicyResponse, AdminError>>,
) -> Result<PolicyResponse, AdminError> {
    let Some(revision) = revision else {
        let current = current.await?;
        return Ok(owner::describe(&metadata.local(), name, current)?);
    };
    let kind = name.kind();
    // A revision never changes, so only a miss needs a quorum.
    let row = match metadata.local().policy_at(kind, revision)? {
        Some(row) => Some(row),
        None => metadata.read(super::metadata::READ_TIMEOUT).await?.policy_at(kind, revision)?,
    };
    let why =
        || format!("revision {revision} of this policy does not exist or is no longer kept: see its history");
    let document =
        String::from_utf8_lossy(&row.ok_or_else(|| AdminError::NotFound(why()))?.document).into_owned();
    Ok(PolicyResponse { revision: Some(revision), document: Some(document), ..PolicyResponse::default() })
}
