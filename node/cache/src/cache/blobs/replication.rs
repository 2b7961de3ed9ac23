//! Replicates each fetched blob to a second node, so that the cache survives the loss of one node.
//!
//! After a fill, another node is asked to store a replica. This is best effort, because the blob can be
//! fetched again.

use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::ReplicateCachedRequest;
use trow_raft_types::{Digest, NodeId};

use crate::cache::fetcher_ring::FetcherRing;
use crate::cache::origins::Origins;

/// The maximum number of blobs waiting for replication.
const QUEUE_MAX: usize = 4096;
/// The maximum number of concurrent transfers.
pub(super) const CONCURRENCY: usize = 2;

/// The queue of blobs waiting for replication.
pub struct ReplicationQueue(mpsc::Sender<(Digest, bool)>);

impl ReplicationQueue {
    /// Starts the task that replicates blobs from node `me`. Must be called within a Tokio runtime.
    pub fn start(me: NodeId, ring: FetcherRing, peers: PeerBlobs, origins: Origins) -> ReplicationQueue {
        let (queue, wanted) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(async move {
            let copy = |blob| copy(me, &ring, &peers, &origins, blob).map(drop);
            ReceiverStream::new(wanted).for_each_concurrent(CONCURRENCY, copy).await;
        });
        ReplicationQueue(queue)
    }

    /// Queues a blob for replication, unless the queue is full.
    pub fn push(&self, digest: Digest, without_eviction: bool) {
        if self.0.try_send((digest, without_eviction)).is_err() {
            tracing::debug!(%digest, "cache replication queue is full, skipping blob");
        }
    }
}

/// Replicates the blob to the node that would be its fetcher without `me`. Returns whether that node now has it.
pub(super) async fn copy(
    me: NodeId,
    ring: &FetcherRing,
    peers: &PeerBlobs,
    origins: &Origins,
    (digest, without_eviction): (Digest, bool),
) -> bool {
    let Some(node) = ring.other_fetcher(&digest.to_string(), &[me]) else { return false };
    let origin = origins.get(&digest);
    let for_user = origins.is_private(origin.as_ref());
    let request = ReplicateCachedRequest { sources: vec![me], origin, for_user, without_eviction };
    let copied = peers.replicate_cached(node, &digest, &request).await;
    match &copied {
        Ok(()) => tracing::debug!(%node, %digest, "replicated cached blob"),
        Err(error) => tracing::info!(%node, %digest, %error, "failed to replicate cached blob"),
    }
    copied.is_ok()
}
