//! The state that the cluster agrees on, as the parts of a node that work with blobs use it.
//!
//! They do not use the handle [`Metadata`] itself, so that tests can run several nodes in one process without
//! Raft, see `sim.rs`.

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
const READ_WAIT: Duration = Duration::from_secs(5);

/// Proposes a command on behalf of the named actor.
pub type Propose = dyn Fn(&str, Command) -> BoxFuture<'static, Result<Applied, ProposeError>> + Send + Sync;

/// The agreed state through this node, and how to change it. Cheap to clone.
#[derive(Clone)]
pub struct AgreedState {
    /// This node.
    pub me: NodeId,
    /// The state as it is applied on this node now, which may be behind.
    pub view: Arc<dyn Fn() -> Result<View, StateError> + Send + Sync>,
    /// The state with everything that was acknowledged before the call, which takes a quorum.
    pub confirmed: Arc<dyn Fn() -> BoxFuture<'static, Result<View, Unconfirmed>> + Send + Sync>,
    /// Proposes, and waits for the outcome.
    pub propose: Arc<Propose>,
    /// Changes whenever this node applied log entries.
    pub applied: watch::Receiver<u64>,
    /// What they changed.
    pub changes: Arc<Changes>,
    /// The blobs that were garbage-collected, and whose files this node may still have.
    pub collected: Arc<Collected>,
}

impl From<&Metadata> for AgreedState {
    fn from(metadata: &Metadata) -> AgreedState {
        let (local, read, propose) = (metadata.clone(), metadata.clone(), metadata.clone());
        AgreedState {
            me: metadata.id(),
            view: Arc::new(move || Ok(local.local())),
            confirmed: Arc::new(move || {
                let read = read.clone();
                async move { read.read(READ_WAIT).await }.boxed()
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
