//! Decides when a coordinator stops waiting for a replica whose disk has become slow.
//!
//! It does so only if another member can replace the replica without reducing the number of zones, and only
//! after about the time needed to send that member the data. The replica then counts as failed, so nothing is
//! acknowledged until it is replaced.

use std::time::Duration;

use tokio::time::sleep;
use trow_raft_types::NodeId;

use crate::ClusterState;
use crate::candidates::{self, Members};
use crate::peers::PeerBlobs;
use crate::slow_disks::CHECK_INTERVAL;
use crate::uploads::sessions::Session;

/// The expected transfer rate to a replacement replica, in bytes per second.
const RATE: f64 = (50 << 20) as f64;
/// The reason reported when a replica is dropped.
pub(super) const SLOW: &str = "its disk is slow";

/// Waits for replicas, and gives up on slow ones.
#[derive(Clone)]
pub struct SlowReplicas {
    /// This node.
    pub me: NodeId,
    /// The source of the member list.
    pub state: ClusterState,
    /// The other nodes.
    pub peers: PeerBlobs,
}

impl SlowReplicas {
    /// Awaits `work` on `mirror` for a session with `bytes` so far. Returns `None` if the replica was dropped.
    pub async fn wait<T>(
        &self,
        session: &Session,
        mirror: NodeId,
        bytes: u64,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let give_up = async {
            sleep(CHECK_INTERVAL + Duration::from_secs_f64(bytes as f64 / RATE)).await;
            while !self.has_replacement(session, mirror) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = give_up => {
                tracing::debug!(%mirror, upload = %session.id, "not waiting for upload replica with a slow disk");
                None
            }
        }
    }

    /// Returns whether the replica's disk is behind and the preferred replacement's is not.
    fn has_replacement(&self, session: &Session, mirror: NodeId) -> bool {
        let (silence, is_slow) =
            (|node| self.peers.since_contact(node), |node| self.peers.disks().is_behind(node));
        if !is_slow(mirror) {
            return false;
        }
        let Ok(members) = self.state.view().and_then(|view| Members::from_view(&view)) else {
            return false;
        };
        let others = session.status().replicas.into_iter().filter(|other| *other != mirror);
        let taken: Vec<NodeId> = others.chain([self.me]).collect();
        let order = candidates::write_order(&taken, &[], &members, &silence, &is_slow, 0);
        order.first().is_some_and(|best| !is_slow(*best) && candidates::is_healthy(&silence, *best))
    }
}
