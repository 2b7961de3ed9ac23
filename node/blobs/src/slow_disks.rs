//! Tracks the members whose disk is much slower than the others', so that pushes and pulls can avoid them.
//!
//! Each node evaluates its own disk (`detector`) and reports the result in its status. `watch` maintains the
//! table of all members. A disk is *behind* as soon as it is measured to be slower, and *slow* once that has
//! lasted for seconds. A disk that is only behind affects only choices that cost nothing.
//!
//! Invariant: this affects only the order in which nodes are tried, never the number of replicas or their zones.

mod detector;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use trow_api_admin::types::node::PeerSpeed;
use trow_raft_types::NodeId;
pub use watch::DiskWatch;

/// The interval at which disks are evaluated, and at which waiting tasks poll the table.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The disk speeds that the members report, including this node's. Clones share the table.
#[derive(Clone, Default)]
pub struct SlowDisks(Arc<ArcSwap<BTreeMap<NodeId, PeerSpeed>>>);

impl SlowDisks {
    /// Returns the speed that `node` reports, or `None` if it is unreachable or runs an earlier version.
    pub fn speed(&self, node: NodeId) -> Option<PeerSpeed> {
        self.0.load().get(&node).copied()
    }

    /// Returns whether the node's disk is behind or slow.
    pub fn is_behind(&self, node: NodeId) -> bool {
        self.speed(node).is_some_and(|speed| speed.behind)
    }

    /// Returns whether the node's disk is slow.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.speed(node).is_some_and(|speed| speed.slow)
    }

    /// Waits until the node's disk is slow.
    pub async fn until_slow(&self, node: NodeId) {
        while !self.is_slow(node) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the reason why clients should use another node than `me`, if its disk has stalled. The node then
    /// falls behind the log and cannot serve reads by name.
    pub fn not_ready_reason(&self, me: NodeId) -> Option<String> {
        let has_stalled = self.speed(me).is_some_and(PeerSpeed::has_stalled);
        has_stalled.then(|| "disk writes have stalled on this node".to_owned())
    }

    pub(crate) fn set(&self, all: BTreeMap<NodeId, PeerSpeed>) {
        self.0.store(Arc::new(all));
    }
}
