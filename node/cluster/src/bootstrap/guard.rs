//! External authorization of a bootstrap, for environments where the settings alone do not decide it.

use async_trait::async_trait;

use super::decide::NodeSet;

/// The reason why a set of nodes may not bootstrap the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The decision is not available yet. Contains the reason for waiting.
    Pending(String),
    /// The bootstrap is denied until an operator intervenes. Contains the reason and the remedy.
    NeedsOperator(String),
}

/// Decides which nodes may bootstrap the cluster, and records that they did. It has no effect on joins.
#[async_trait]
pub trait BootstrapGuard: Send + Sync {
    /// Returns the number of initial members, including this node. Called in every round, so it must not block.
    ///
    /// # Errors
    /// This node may only join a cluster. The error is the reason for waiting.
    fn expect(&self) -> Result<usize, String>;

    /// Checks whether these nodes may commit to a bootstrap. The commitment is irrevocable.
    async fn may_bootstrap(&self, founders: &NodeSet) -> Result<(), Denied>;

    /// Durably records the initial members before any of them initializes Raft. No other set can bootstrap later.
    async fn record(&self, founders: &NodeSet) -> Result<(), Denied>;
}
