//! Why a snapshot from the leader is not taken: the answer to its sender, and a line in the log.

use tokio::task::JoinError;
use tonic::Status;
use trow_raft_state::{FORMAT, ImportError};
use trow_raft_types::NodeId;

use crate::metadata::complaints::About;
use crate::metadata::gate::Gate;
use crate::types::Vote;

/// The rows cannot be taken. Ends the process if it is too old for the state of the leader that it follows.
pub(super) fn rows(gate: &Gate, peer: NodeId, vote: Vote, last: u64, error: ImportError) -> Status {
    let due = || gate.complaints.due(peer, About::Snapshot);
    match error {
        ImportError::State(error) if error.is_too_old() => {
            gate.end_if_left_behind(peer, vote, last, &error);
            Status::failed_precondition(error.to_string())
        }
        ImportError::Forged(why) => {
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

/// The rows are in another format. Ends the process if that is newer, and is that of the leader that it
/// follows.
pub(super) fn format(gate: &Gate, peer: NodeId, vote: Vote, last: u64, format: u32) -> Status {
    let error = OtherFormat(format);
    if format > FORMAT {
        gate.end_if_left_behind(peer, vote, last, &error);
    }
    if let Some(left_out) = gate.complaints.due(peer, About::Snapshot) {
        tracing::error!(%peer, left_out, format, "rejected snapshot in an unsupported format");
    }
    Status::failed_precondition(error.to_string())
}

#[derive(Debug, thiserror::Error)]
#[error("the snapshot has format {0}, and this version of Trow reads format {FORMAT}")]
struct OtherFormat(u32);

/// There is no room for `bytes` more.
pub(super) fn size(gate: &Gate, peer: NodeId, bytes: u64) -> Status {
    if let Some(left_out) = gate.complaints.due(peer, About::Snapshot) {
        tracing::error!(%peer, left_out, bytes, "no disk space for snapshot");
    }
    Status::resource_exhausted("no space for the snapshot")
}

/// Something panicked over what the peer sent. The node goes on without it.
pub(super) fn panicked(peer: NodeId, error: &JoinError) -> Status {
    tracing::error!(%peer, cause = %error, "internal error during snapshot verification");
    Status::internal(error.to_string())
}
