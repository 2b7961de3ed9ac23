//! The interface through which the blob modules access the metadata.
//!
//! They do not use [`Metadata`] directly, so that tests can run several nodes in one process without Raft. See
//! `testing`.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use trow_raft_consensus::collected::Collected;
use trow_raft_consensus::{Changes, Metadata, ProposeError, Unconfirmed};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Applied, Command, NodeId};

/// How long a read waits to be confirmed by a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads and changes the metadata.
pub trait MetadataSource: Send + Sync {
    /// Returns the locally applied metadata, which may be stale.
    fn view(&self) -> Result<View, StateError>;
    /// Performs a linearizable read, which requires a quorum.
    fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>>;
    /// Proposes a command on behalf of `actor`, and waits for its outcome.
    fn propose(&self, actor: &str, command: Command) -> BoxFuture<'static, Result<Applied, ProposeError>>;
}

/// A handle to read and change the metadata through this node. Cheap to clone.
#[derive(Clone)]
pub struct ClusterState {
    /// This node.
    pub me: NodeId,
    /// Reads and changes the metadata.
    pub source: Arc<dyn MetadataSource>,
    /// Notified whenever this node applies log entries.
    pub applied: watch::Receiver<u64>,
    /// The objects that those entries changed.
    pub changes: Arc<Changes>,
    /// The blobs that were garbage-collected, and whose files this node may still have.
    pub collected: Arc<Collected>,
}

impl ClusterState {
    /// See [`MetadataSource::view`].
    pub fn view(&self) -> Result<View, StateError> {
        self.source.view()
    }

    /// See [`MetadataSource::confirmed`].
    pub fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>> {
        self.source.confirmed()
    }

    /// See [`MetadataSource::propose`].
    pub fn propose(
        &self,
        actor: &str,
        command: Command,
    ) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        self.source.propose(actor, command)
    }
}

impl From<&Metadata> for ClusterState {
    fn from(metadata: &Metadata) -> ClusterState {
        ClusterState {
            me: metadata.id(),
            source: Arc::new(metadata.clone()),
            applied: metadata.applied(),
            changes: metadata.changes(),
            collected: metadata.collected(),
        }
    }
}

impl MetadataSource for Metadata {
    fn view(&self) -> Result<View, StateError> {
        Ok(self.local())
    }

    fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>> {
        let metadata = self.clone();
        async move { metadata.read(READ_TIMEOUT).await }.boxed()
    }

    fn propose(&self, actor: &str, command: Command) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        let (metadata, actor) = (self.clone(), actor.to_owned());
        async move { metadata.propose(&actor, command).await }.boxed()
    }
}
