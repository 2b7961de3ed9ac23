//! The interface through which the blob modules access the metadata.
//!
//! They do not use [`Metadata`] directly, so that tests can run several nodes in one process without Raft. See
//! `sim.rs`.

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

/// Proposes a command on behalf of the named actor.
pub type Propose = dyn Fn(&str, Command) -> BoxFuture<'static, Result<Applied, ProposeError>> + Send + Sync;

/// A handle to read and change the metadata through this node. Cheap to clone.
#[derive(Clone)]
pub struct ClusterState {
    /// This node.
    pub me: NodeId,
    /// Returns the locally applied metadata, which may be stale.
    pub view: Arc<dyn Fn() -> Result<View, StateError> + Send + Sync>,
    /// Performs a linearizable read, which requires a quorum.
    pub confirmed: Arc<dyn Fn() -> BoxFuture<'static, Result<View, Unconfirmed>> + Send + Sync>,
    /// Proposes a command and waits for its outcome.
    pub propose: Arc<Propose>,
    /// Notified whenever this node applies log entries.
    pub applied: watch::Receiver<u64>,
    /// The objects that those entries changed.
    pub changes: Arc<Changes>,
    /// The blobs that were garbage-collected, and whose files this node may still have.
    pub collected: Arc<Collected>,
}

impl From<&Metadata> for ClusterState {
    fn from(metadata: &Metadata) -> ClusterState {
        let (local, read, propose) = (metadata.clone(), metadata.clone(), metadata.clone());
        ClusterState {
            me: metadata.id(),
            view: Arc::new(move || Ok(local.local())),
            confirmed: Arc::new(move || {
                let read = read.clone();
                async move { read.read(READ_TIMEOUT).await }.boxed()
            }),
            propose: Arc::new(move |actor, command| {
                let (propose, actor) = (propose.clone(), actor.to_owned());
                async move { propose.propose(&actor, command).await }.boxed()
            }),
            applied: metadata.applied(),
            changes: metadata.changes(),
            collected: metadata.collected(),
        }
    }
}
