//! Errors of blob removal.

use trow_raft_consensus::ProposeError;
use trow_raft_state::StateError;
use trow_raft_types::Rejection;

use crate::store::StoreError;

/// An error removing blobs or fencing the store. The operation is retried.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    /// This node is not a member of the cluster yet, or not any more.
    #[error("this node is not a member")]
    NotMember,
    /// The proposal was not committed in time.
    #[error("propose to the cluster")]
    Propose(#[from] ProposeError),
    /// The cluster rejected the fence.
    #[error("the fence was rejected: {0}")]
    Rejected(Rejection),
    /// The fence is committed, but this node has not applied it.
    #[error("timed out waiting for the fence to be applied")]
    Lagging,
    /// The store is not indexed yet, so it is unknown which files are cached.
    #[error("the node has not finished starting")]
    Starting,
    /// The metadata store cannot be read.
    #[error("read the metadata store")]
    State(#[from] StateError),
    /// The files cannot be read or unlinked.
    #[error(transparent)]
    Store(#[from] StoreError),
}
