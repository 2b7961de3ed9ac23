//! Replaces this node's cluster with a new one, after a lost quorum (`survivors.rs`) or from a backup
//! (`restore.rs`).
//!
//! In both cases, one node writes the new cluster's log and metadata store next to its own, and then switches by
//! writing one file. Nothing changes until then. The other nodes learn of the switch at their next contact with
//! that node. See `cluster/replacement.rs`.

mod accounts;
mod existing;
mod handlers;
pub(crate) mod missing;
pub mod replaced;
pub mod restore;
mod survey;
pub mod survivors;
mod transport;

use std::path::PathBuf;
use std::sync::Arc;

pub use handlers::Recovery;
pub(crate) use handlers::routes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};
pub use transport::RecoveryTransport;
pub use trow_api_admin::types::recovery::MissingContent;
use trow_cluster::origin::{Replacement, Role};
use trow_cluster::replacement;
use trow_raft_consensus::metadata::SuccessorError;
use trow_raft_consensus::{Metadata, ProposeError, Unconfirmed, blocking};
use trow_raft_state::StateError;
use trow_raft_types::ClusterId;

/// The reason why a recovery or restore was not performed.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum RecoveryError {
    /// The cluster does not meet the preconditions.
    #[error("{0}")]
    Refused(String),
    /// A temporary failure. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<StateError> for RecoveryError {
    fn from(error: StateError) -> Self {
        RecoveryError::Refused(error.to_string())
    }
}

impl From<SuccessorError> for RecoveryError {
    fn from(error: SuccessorError) -> Self {
        RecoveryError::Refused(error.to_string())
    }
}

impl From<Unconfirmed> for RecoveryError {
    fn from(error: Unconfirmed) -> Self {
        RecoveryError::Unavailable(format!("{error}: see `trow cluster status`"))
    }
}

impl From<ProposeError> for RecoveryError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Level { .. } | ProposeError::Rejected(_) => {
                RecoveryError::Refused(error.to_string())
            }
            _ => RecoveryError::Unavailable(format!("{error}: see `trow cluster status`")),
        }
    }
}

/// Creates a new cluster on this node to replace the current one. Cheap to clone.
#[derive(Clone)]
pub struct ClusterReplacer {
    metadata: Metadata,
    data_dir: PathBuf,
    /// Stops this node so that it restarts in the new cluster.
    restart: Arc<dyn Fn(Replacement) + Send + Sync>,
    /// Held during an attempt, and permanently after a successful one.
    lock: Arc<Mutex<()>>,
}

impl ClusterReplacer {
    /// Creates a replacer for the node with this metadata and data directory.
    pub fn new(
        metadata: Metadata,
        data_dir: PathBuf,
        restart: impl Fn(Replacement) + Send + Sync + 'static,
    ) -> ClusterReplacer {
        ClusterReplacer { metadata, data_dir, restart: Arc::new(restart), lock: Arc::default() }
    }

    /// Calls `write` to create the new log and metadata store in the given directory, and switches to them if it
    /// succeeds. Runs to completion even if the caller is cancelled.
    async fn replace<F>(&self, write: impl FnOnce(PathBuf) -> F) -> Result<ClusterId, RecoveryError>
    where
        F: Future<Output = Result<ClusterId, RecoveryError>> + Send + 'static,
    {
        let turn = self.try_lock()?;
        let (founder, written) = (self.clone(), write(replacement::next_dir(&self.data_dir)));
        let work = tokio::spawn(async move {
            let written = written.await;
            blocking(move || founder.switch_cluster(written, turn)).await
        });
        work.await.map_err(|_| RecoveryError::Unavailable("this node is shutting down".to_owned()))?
    }

    /// Calls `write` with the same directory and then deletes it. Runs to completion even if the caller is
    /// cancelled.
    async fn dry_run<T, F>(&self, write: impl FnOnce(PathBuf) -> F) -> Result<T, RecoveryError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RecoveryError>> + Send + 'static,
    {
        let turn = self.try_lock()?;
        let (data_dir, written) = (self.data_dir.clone(), write(replacement::next_dir(&self.data_dir)));
        let work = tokio::spawn(async move {
            let written = written.await;
            // If this fails, the next attempt or the next start deletes it.
            let _ = blocking(move || replacement::discard_next(&data_dir)).await;
            drop(turn);
            written
        });
        work.await.map_err(|_| RecoveryError::Unavailable("this node is shutting down".to_owned()))?
    }

    fn try_lock(&self) -> Result<OwnedMutexGuard<()>, RecoveryError> {
        self.lock.clone().try_lock_owned().map_err(|_| {
            RecoveryError::Unavailable(
                "a recovery or restore is already running on this node: wait for it to finish".to_owned(),
            )
        })
    }

    fn switch_cluster(
        &self,
        written: Result<ClusterId, RecoveryError>,
        turn: OwnedMutexGuard<()>,
    ) -> Result<ClusterId, RecoveryError> {
        let cluster = written.inspect_err(|_| {
            // Anything left is deleted at the next start.
            let _ = replacement::discard_next(&self.data_dir);
        })?;
        // The marker may be on disk even if writing it fails, and then needs this directory unchanged.
        std::mem::forget(turn);
        let replacement = Replacement { cluster, role: Role::Founder };
        let noted = replacement.save(&self.data_dir);
        (self.restart)(replacement);
        noted.map(|()| cluster).map_err(|error| {
            RecoveryError::Unavailable(format!("a disk error occurred ({error}), so it is unknown whether the new cluster will start: see `trow cluster status`"))
        })
    }
}
