//! Metadata reads and writes for admin requests.

use std::time::Duration;

use trow_api_admin::types::access::RevocationResponse;
use trow_cluster::problems::member_name;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::{Applied, Command, Outcome};

use super::error::AdminError;

/// How long a read waits for a quorum.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the read before a write waits for a quorum. This matches other writes.
pub(super) const READ_BEFORE_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write waits for every reachable member to apply it.
pub(super) const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a view of the metadata, and whether it is stale because no quorum confirmed it.
pub(super) async fn read_or_stale(metadata: &Metadata) -> (View, bool) {
    match metadata.read(READ_TIMEOUT).await {
        Ok(view) => (view, false),
        Err(_) => (metadata.local(), true),
    }
}

/// Commits a command on behalf of `actor`.
pub(super) async fn commit(
    metadata: &Metadata,
    actor: &str,
    command: Command,
) -> Result<Applied, AdminError> {
    accepted(metadata.propose(actor, command).await?)
}

/// Waits for the members to apply an access change. Returns those that did not, and adds a warning about them.
pub(super) async fn propagate_access(
    metadata: &Metadata,
    index: u64,
    warnings: &mut Vec<String>,
) -> Vec<String> {
    let missed = metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
    let names: Vec<String> = missed.into_iter().map(|id| member_name(metadata, id)).collect();
    warnings.extend((!names.is_empty()).then(|| {
        format!(
            "{} did not confirm this change. A node uses the previous credentials and permissions until it has caught up: \
             see `trow cluster status`, and stop it if clients can reach it",
            names.join(", ")
        )
    }));
    names
}

/// Waits for the members to apply a revocation, and returns its response.
pub(super) async fn revocation_response(
    metadata: &Metadata,
    index: u64,
    mut warnings: Vec<String>,
) -> Committed<RevocationResponse> {
    let unconfirmed = propagate_access(metadata, index, &mut warnings).await;
    Committed { body: RevocationResponse { log_id: index, warnings, unconfirmed }, index }
}

/// Waits for the members to apply a change. Returns a warning that names any that did not.
pub(super) async fn propagate(metadata: &Metadata, index: u64) -> Option<String> {
    let missed = metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
    let names: Vec<String> = missed.into_iter().map(|id| member_name(metadata, id)).collect();
    (!names.is_empty())
        .then(|| format!("{} did not confirm this change: see `trow cluster status`", names.join(", ")))
}

/// Converts a rejected command into an error.
pub(super) fn accepted(applied: Applied) -> Result<Applied, AdminError> {
    match applied.outcome {
        Outcome::Done => Ok(applied),
        Outcome::Rejected(rejection) => Err(rejection.into()),
    }
}

/// The response to a committed change. The `Trow-Log-Id` header carries its log index.
pub(super) struct Committed<T> {
    pub(super) body: T,
    pub(super) index: u64,
}

/// Returns the response to the change `applied`.
pub(super) fn commit_response<T>(body: T, applied: &Applied) -> Committed<T> {
    Committed { body, index: applied.index }
}
