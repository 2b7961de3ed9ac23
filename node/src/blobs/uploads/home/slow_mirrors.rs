//! When the home of an upload stops waiting for a mirror whose disk has become slow.
//!
//! Only if another member can take its place in as many zones, and only after about as long as it takes to send that one
//! the bytes. The mirror then counts as one that failed, so nothing is acknowledged before it is replaced.

use std::time::Duration;

use tokio::time::sleep;
use trow_raft_types::NodeId;

use crate::blobs::AgreedState;
use crate::blobs::candidates::{self, Members};
use crate::blobs::peers::PeerBlobs;
use crate::blobs::slow_disks::LOOK;
use crate::blobs::uploads::sessions::Session;

/// Bytes that another mirror is expected to take in a second.
const RATE: f64 = (50 << 20) as f64;
/// Why a mirror was given up.
pub(super) const SLOW: &str = "its disk is slow";

/// Waits for mirrors.
#[derive(Clone)]
pub struct SlowMirrors {
    /// This node.
    pub me: NodeId,
    /// What has the members.
    pub agreed: AgreedState,
    /// The other nodes.
    pub peers: PeerBlobs,
}

impl SlowMirrors {
    /// Waits for `work` that `mirror` does for a session of `bytes` so far. `None` if it was given up.
    pub async fn wait<T>(
        &self,
        session: &Session,
        mirror: NodeId,
        bytes: u64,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let give_up = async {
            sleep(LOOK + Duration::from_secs_f64(bytes as f64 / RATE)).await;
            while !self.has_better(session, mirror) {
                sleep(LOOK).await;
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

    /// Whether the mirror's disk is behind, and a member would be chosen now whose disk is not.
    fn has_better(&self, session: &Session, mirror: NodeId) -> bool {
        let (silence, is_slow) = (|node| self.peers.silence(node), |node| self.peers.disks().is_behind(node));
        if !is_slow(mirror) {
            return false;
        }
        let Ok(members) = (self.agreed.view)().and_then(|view| Members::of(&view)) else { return false };
        let others = session.status().mirrors.into_iter().filter(|other| *other != mirror);
        let taken: Vec<NodeId> = others.chain([self.me]).collect();
        let order = candidates::to_hold(&taken, &[], &members, &silence, &is_slow, 0);
        order.first().is_some_and(|best| !is_slow(*best) && candidates::is_healthy(&silence, *best))
    }
}
