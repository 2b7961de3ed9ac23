//! A second copy of each blob that was fetched, so that the cache outlives the loss of one node.
//!
//! After a fill, another node is asked to store a copy. This is best effort, since the blob can be fetched
//! again.

use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use trow_raft_types::{Digest, NodeId};

use crate::blobs::peers::PeerBlobs;
use crate::proxy::cache::fetcher_ring::FetcherRing;
use crate::proxy::cache::origins::Origins;

/// Blobs that wait for their second copy.
const QUEUE: usize = 4096;
/// Copies that are made at once.
const AT_ONCE: usize = 2;

/// The queue.
pub struct SecondCopies(mpsc::Sender<Digest>);

impl SecondCopies {
    /// Starts making second copies of what is in the store of `me`. Needs a runtime.
    pub fn start(me: NodeId, ring: FetcherRing, peers: PeerBlobs, origins: Origins) -> SecondCopies {
        let (queue, wanted) = mpsc::channel(QUEUE);
        tokio::spawn(async move {
            let copy = |digest| copy(me, &ring, &peers, &origins, digest);
            ReceiverStream::new(wanted).for_each_concurrent(AT_ONCE, copy).await;
        });
        SecondCopies(queue)
    }

    /// Asks for a second copy, which is made soon, unless too many wait.
    pub fn want(&self, digest: Digest) {
        if self.0.try_send(digest).is_err() {
            tracing::debug!(%digest, "cache replication queue is full, skipping blob");
        }
    }
}

/// Asks the node that would be the blob's fetcher without `me`.
async fn copy(me: NodeId, ring: &FetcherRing, peers: &PeerBlobs, origins: &Origins, digest: Digest) {
    let Some(node) = ring.other_fetcher(&digest.to_string(), &[me]) else { return };
    let origin = origins.of(&digest);
    let for_user = origins.needs_user(origin.as_ref());
    match peers.keep_cached(node, &digest, &[me], origin, for_user).await {
        Ok(()) => tracing::debug!(%node, %digest, "replicated cached blob"),
        Err(error) => {
            tracing::info!(%node, %digest, %error, "failed to replicate cached blob");
        }
    }
}
