//! Uploads: bytes on their way into the cluster, until enough nodes hold them under their digest.
//!
//! Each upload has a session on one node, its home. A push goes through these files:
//!
//! - `forward`: the node that the client talks to finds the home and passes each request on to it.
//! - `home`: takes the bytes, has mirrors write the same, and at the end holds the blob together with them.
//! - `mirror`: writes what a home sends.
//! - `hand_over`: a mirror becomes the home.
//!
//! `sessions` are the uploads that are open on this node, and the `ticket` in the client's `Location` says
//! where a session is. What follows is [`crate::blobs::durability`]: the blob is committed.

mod body;
mod forward;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod hand_over;
mod home;
mod issuer;
pub(super) mod mirror;
pub(super) mod request;
mod serve;
mod sessions;
mod ticket;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tracing::debug;
use trow_raft_types::{NodeId, Planted};

use super::AgreedState;
use super::peers::PeerBlobs;
use super::store::Store;
use forward::{Forwarder, HomeClient};
use hand_over::HandOver;
use home::{Home, Mirrors, Receiver, SlowMirrors};
use issuer::TicketIssuer;
use mirror::Mirror;
pub use serve::router;
use sessions::Sessions;
pub use sessions::{Limits, UploadStats};

/// How often expired sessions are looked for; more often when they expire sooner.
const EXPIRE_EVERY: Duration = Duration::from_secs(15);

/// The parts that this node plays in uploads.
pub struct Uploads {
    /// Carries out the requests of clients.
    pub forwarder: Forwarder,
    /// As the home of uploads.
    pub home: Arc<Home>,
    /// As a mirror of uploads whose home is another node.
    pub mirror: Arc<Mirror>,
    /// Moves uploads to another home.
    pub hand_over: Arc<HandOver>,
    /// Makes and reads tickets.
    pub issuer: TicketIssuer,
    sessions: Arc<Sessions>,
}

impl Uploads {
    /// None yet. `secret` is what all nodes of the cluster derived for uploads, and seals their tickets.
    /// Needs a Tokio runtime.
    pub fn new(
        me: NodeId,
        store: Store,
        agreed: AgreedState,
        peers: PeerBlobs,
        secret: &[u8],
        limits: Limits,
        planted: Planted,
    ) -> Uploads {
        let issuer = TicketIssuer::new(secret, limits.expiry);
        let sessions = Arc::new(Sessions::new(limits));
        let every = limits.expiry.clamp(Duration::from_secs(1), EXPIRE_EVERY);
        tokio::spawn(expire(Arc::downgrade(&sessions), every));
        let table = Arc::downgrade(&sessions);
        store.space().drop_uploads_with(Box::new(move |is_needed| {
            table.upgrade().map(|table| table.drop_abandoned(Instant::now(), is_needed)).unwrap_or_default()
        }));
        let slow = SlowMirrors { me, agreed: agreed.clone(), peers: peers.clone() };
        let mirrors = Arc::new(Mirrors {
            me,
            slow: slow.clone(),
            agreed: agreed.clone(),
            peers: peers.clone(),
            issuer: issuer.clone(),
            sessions: sessions.clone(),
            planted,
        });
        let home = Arc::new(Home {
            me,
            store: store.clone(),
            sessions: sessions.clone(),
            issuer: issuer.clone(),
            mirrors: mirrors.clone(),
            receiver: Receiver::new(sessions.clone(), peers.clone(), issuer.clone(), slow, planted),
        });
        let hand_over = Arc::new(HandOver::new(me, sessions.clone(), issuer.clone(), mirrors));
        let homes = HomeClient {
            me,
            here: home.clone(),
            hand_over: hand_over.clone(),
            peers,
            issuer: issuer.clone(),
        };
        Uploads {
            forwarder: Forwarder::new(agreed.clone(), homes),
            home,
            mirror: Arc::new(Mirror::new(me, store, agreed, sessions.clone(), issuer.clone())),
            hand_over,
            issuer,
            sessions,
        }
    }

    /// What is open and staged here.
    pub fn stats(&self) -> UploadStats {
        self.sessions.stats(self.home.me)
    }
}

/// Ends expired sessions for as long as there is a table.
async fn expire(sessions: Weak<Sessions>, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        let Some(sessions) = sessions.upgrade() else { return };
        let expired = sessions.expire(ticket::now());
        if expired > 0 {
            debug!(expired, "upload sessions expired");
        }
    }
}
