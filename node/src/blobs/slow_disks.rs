//! Which members have a disk that is much slower than the others', so that pushes and pulls need not wait for it.
//!
//! Each node judges its own disk (`judge`) and says so in its status; `watch` keeps this table of all of them. A disk is
//! *behind* from the moment that it is seen to be slower, and *slow* when that has lasted for seconds. For one that is behind
//! only choices change that cost nothing.
//!
//! Always holds: this decides who is asked first, and never how many copies are needed or in which zones.

mod judge;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use trow_api_admin::types::node::PeerSpeed;
use trow_raft_types::NodeId;
pub use watch::DiskWatch;

/// How often disks are judged, and how often those look who wait for one.
pub(super) const LOOK: Duration = Duration::from_millis(100);
/// What the members say of their disks, this node included. Clones share it.
#[derive(Clone, Default)]
pub struct SlowDisks(Arc<ArcSwap<BTreeMap<NodeId, PeerSpeed>>>);

impl SlowDisks {
    /// What `node` says; nothing if it is silent or of an earlier version.
    pub fn speed(&self, node: NodeId) -> Option<PeerSpeed> {
        self.0.load().get(&node).copied()
    }

    /// Whether its disk is behind, or slow.
    pub fn is_behind(&self, node: NodeId) -> bool {
        self.speed(node).is_some_and(|speed| speed.behind)
    }

    /// Whether its disk is slow.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.speed(node).is_some_and(|speed| speed.slow)
    }

    /// Waits until its disk is slow.
    pub async fn until_slow(&self, node: NodeId) {
        while !self.is_slow(node) {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Why clients should go to other nodes than `me`: it falls behind the log, and cannot answer by name.
    pub fn refusal(&self, me: NodeId) -> Option<String> {
        let has_stalled = self.speed(me).is_some_and(PeerSpeed::has_stalled);
        has_stalled.then(|| "disk writes have stalled on this node".to_owned())
    }

    pub(super) fn set(&self, all: BTreeMap<NodeId, PeerSpeed>) {
        self.0.store(Arc::new(all));
    }
}
