//! Logs the rejection of a leader's snapshot and builds the error response.

use tokio::task::JoinError;
use tonic::Status;
use trow_raft_state::{FORMAT, ImportError};
use trow_raft_types::NodeId;

use crate::metadata::log_limiter::LogTopic;
use crate::metadata::validator::RequestValidator;
use crate::types::Vote;

/// Rejects a snapshot whose rows cannot be imported. Exits the process if the snapshot comes from the
/// current leader and requires a newer version.
pub(super) fn import_failed(
    gate: &RequestValidator,
    peer: NodeId,
    vote: Vote,
    last: u64,
    error: ImportError,
) -> Status {
    let due = || gate.log_limiter.allow(peer, LogTopic::SnapshotRejected);
    match error {
        ImportError::State(error) if error.requires_upgrade() => {
            gate.exit_if_from_leader(peer, vote, last, &error);
            Status::failed_precondition(error.to_string())
        }
        ImportError::Invalid(why) => {
            if let Some(left_out) = due() {
                tracing::error!(%peer, left_out, why, "rejected invalid snapshot");
            }
            Status::invalid_argument(why)
        }
        ImportError::State(error) => {
            if let Some(left_out) = due() {
                tracing::error!(cause = %error, left_out, "failed to write snapshot");
            }
            Status::resource_exhausted(error.to_string())
        }
    }
}

/// Rejects a snapshot in a different format. Exits the process if the format is newer and the snapshot
/// comes from the current leader.
pub(super) fn unsupported_format(
    gate: &RequestValidator,
    peer: NodeId,
    vote: Vote,
    last: u64,
    format: u32,
) -> Status {
    let error = UnsupportedFormat(format);
    if format > FORMAT {
        gate.exit_if_from_leader(peer, vote, last, &error);
    }
    if let Some(left_out) = gate.log_limiter.allow(peer, LogTopic::SnapshotRejected) {
        tracing::error!(%peer, left_out, format, "rejected snapshot in an unsupported format");
    }
    Status::failed_precondition(error.to_string())
}

#[derive(Debug, thiserror::Error)]
#[error("the snapshot has format {0}, and this version of Trow reads format {FORMAT}")]
struct UnsupportedFormat(u32);

/// Rejects a snapshot because the disk has no space for `bytes` more.
pub(super) fn no_space(gate: &RequestValidator, peer: NodeId, bytes: u64) -> Status {
    if let Some(left_out) = gate.log_limiter.allow(peer, LogTopic::SnapshotRejected) {
        tracing::error!(%peer, left_out, bytes, "no disk space for snapshot");
    }
    Status::resource_exhausted("no space for the snapshot")
}

/// Rejects a snapshot whose processing panicked. The node keeps running.
pub(super) fn panicked(peer: NodeId, error: &JoinError) -> Status {
    tracing::error!(%peer, cause = %error, "internal error during snapshot verification");
    Status::internal(error.to_string())
}
