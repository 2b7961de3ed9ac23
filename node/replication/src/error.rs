//! The errors of copying, and of administrators' requests.

use std::time::Duration;

use trow_cache::upstream::UpstreamError;
use trow_raft_consensus::{ProposeError, Unconfirmed};
use trow_raft_state::StateError;

/// The reason why an item was not copied.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CopyError {
    /// A request to the remote failed, which may or may not be specific to the item.
    #[error(transparent)]
    Remote(#[from] UpstreamError),
    /// The remote fails for all items. It may have asked for a delay.
    #[error("{0}")]
    Outage(String, Duration),
    /// The source lacks a part of the image.
    #[error("{0}")]
    Broken(String),
    /// This registry cannot store the image.
    #[error("{0}")]
    Unsupported(String),
    /// A limit of this registry, such as a quota, rejects the image.
    #[error("{0}")]
    Rejected(String),
    /// This cluster cannot copy anything at the moment.
    #[error("{0}")]
    Local(String),
    /// The metadata changed after it was read, so the item must be handled again.
    #[error("the image or the rule changed during the copy")]
    Stale,
}

impl From<StateError> for CopyError {
    fn from(error: StateError) -> Self {
        CopyError::Local(format!("failed to read the metadata store: {error}"))
    }
}

impl From<ProposeError> for CopyError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::TooLarge(_) => CopyError::Unsupported(error.to_string()),
            _ => CopyError::Local(error.to_string()),
        }
    }
}

/// The reason why a request of an administrator failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The rule does not exist.
    #[error("there is no replication rule {0:?}: see `trow replication get`")]
    NoSuchRule(String),
    /// A name in the request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request conflicts with the rule's state or the node's settings.
    #[error("{0}")]
    Conflict(String),
    /// There is no quorum.
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    /// The change may or may not have been committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The metadata store cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}

impl From<CopyError> for RequestError {
    fn from(error: CopyError) -> Self {
        RequestError::Conflict(format!("failed to compare the sites: {error}"))
    }
}
