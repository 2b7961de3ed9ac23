//! Why blobs could not be removed.

use trow_raft_consensus::ProposeError;
use trow_raft_state::StateError;
use trow_raft_types::Rejection;

use crate::blobs::store::StoreError;

/// Why blobs could not be removed, or the store not be fenced. It is tried again.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    /// This node is not a member of the cluster yet, or not any more.
    #[error("this node is not a member")]
    NotMember,
    /// The cluster did not agree in time.
    #[error("propose to the cluster")]
    Propose(#[from] ProposeError),
    /// The cluster refused the fence.
    #[error("the fence was rejected: {0}")]
    Refused(Rejection),
    /// The cluster agreed on the fence, but this node has not applied it.
    #[error("timed out waiting for the fence to be applied")]
    Lagging,
    /// The files were not examined yet, so it is not known which are cached.
    #[error("the node has not finished starting")]
    Starting,
    /// The state cannot be read.
    #[error("read the metadata store")]
    State(#[from] StateError),
    /// The files cannot be read or unlinked.
    #[error(transparent)]
    Store(#[from] StoreError),
}
