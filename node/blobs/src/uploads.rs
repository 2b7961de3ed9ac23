//! Blob uploads, from the first byte until a write quorum stores the blob under its digest.
//!
//! Each upload has a session on one node, its coordinator. A push passes through these modules:
//!
//! - `forward`: the node that the client contacts finds the coordinator and forwards each request to it.
//! - `coordinator`: receives the data, streams it to the upload replicas, and finally persists it with them.
//! - `replica`: writes the data that a coordinator sends.
//! - `failover`: promotes a replica to coordinator.
//!
//! `sessions` contains the open uploads on this node, and the `ticket` in the client's `Location` locates a
//! session. [`crate::durability`] then commits the blob.

mod body;
mod coordinator;
mod failover;
mod forward;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod issuer;
pub(crate) mod replica;
pub(crate) mod request;
mod serve;
mod sessions;
mod ticket;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tracing::debug;
use trow_raft_types::{NodeId, Planted, clock};

use super::ClusterState;
use super::peers::PeerBlobs;
use super::store::Store;
use coordinator::{BodyReceiver, Coordinator, ReplicaManager, SlowReplicas};
use failover::Failover;
use forward::{CoordinatorClient, Forwarder};
use issuer::TicketIssuer;
use replica::UploadReplica;
pub use serve::router;
use sessions::Sessions;
pub use sessions::{UploadLimits, UploadStats};

/// The interval between checks for expired sessions. It is shorter if sessions expire sooner.
const EXPIRE_EVERY: Duration = Duration::from_secs(15);

/// This node's roles in uploads.
pub struct Uploads {
    /// Executes client requests.
    pub forwarder: Forwarder,
    /// The coordinator role.
    pub coordinator: Arc<Coordinator>,
    /// The replica role, for uploads that another node coordinates.
    pub replica: Arc<UploadReplica>,
    /// Moves uploads to another coordinator.
    pub failover: Arc<Failover>,
    /// Issues and verifies tickets.
    pub issuer: TicketIssuer,
    sessions: Arc<Sessions>,
}

impl Uploads {
    /// Creates the upload subsystem. `secret` is the upload key, which all nodes of the cluster derive and which
    /// seals the tickets. Requires a Tokio runtime.
    pub fn new(
        me: NodeId,
        store: Store,
        cluster_state: ClusterState,
        peers: PeerBlobs,
        secret: &[u8],
        limits: UploadLimits,
        planted: Planted,
    ) -> Uploads {
        let issuer = TicketIssuer::new(secret, limits.expiry);
        let sessions = Arc::new(Sessions::new(limits));
        let every = limits.expiry.clamp(Duration::from_secs(1), EXPIRE_EVERY);
        tokio::spawn(expire(Arc::downgrade(&sessions), every));
        let table = Arc::downgrade(&sessions);
        store.space().set_drop_uploads(Box::new(move |is_needed| {
            table.upgrade().map(|table| table.drop_abandoned(Instant::now(), is_needed)).unwrap_or_default()
        }));
        let slow = SlowReplicas { me, state: cluster_state.clone(), peers: peers.clone() };
        let mirrors = Arc::new(ReplicaManager {
            me,
            slow: slow.clone(),
            state: cluster_state.clone(),
            peers: peers.clone(),
            issuer: issuer.clone(),
            sessions: sessions.clone(),
            planted,
        });
        let home = Arc::new(Coordinator {
            me,
            store: store.clone(),
            sessions: sessions.clone(),
            issuer: issuer.clone(),
            replicas: mirrors.clone(),
            receiver: BodyReceiver::new(sessions.clone(), peers.clone(), issuer.clone(), slow, planted),
        });
        let hand_over = Arc::new(Failover::new(me, sessions.clone(), issuer.clone(), mirrors));
        let homes = CoordinatorClient {
            me,
            local: home.clone(),
            failover: hand_over.clone(),
            peers,
            issuer: issuer.clone(),
        };
        Uploads {
            forwarder: Forwarder::new(cluster_state.clone(), store.clone(), homes),
            coordinator: home,
            replica: Arc::new(UploadReplica::new(me, store, cluster_state, sessions.clone(), issuer.clone())),
            failover: hand_over,
            issuer,
            sessions,
        }
    }

    /// Returns the open sessions and staged bytes on this node.
    pub fn stats(&self) -> UploadStats {
        self.sessions.stats(self.coordinator.me)
    }
}

/// Removes expired sessions until the session table is dropped.
async fn expire(sessions: Weak<Sessions>, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        let Some(sessions) = sessions.upgrade() else { return };
        let expired = sessions.expire(clock::now_seconds());
        if expired > 0 {
            debug!(expired, "upload sessions expired");
        }
    }
}
