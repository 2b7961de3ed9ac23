//! Reads a blob through this node, from whichever node stores it.
//!
//! The local replica is tried first, then the peers in [`candidates::read_order`]. Slow disks, including this
//! node's, come last. Data from peers is not written to disk. Small blobs are read whole and cached in memory.

pub mod resuming;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tracing::{debug, warn};
use trow_api_oci::{ByteStream, ReadBlobError};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, NodeId};

use super::{ClusterState, candidates};
use crate::peers::PeerBlobs;
use crate::store::{ReadError, SMALL, Store};
use resuming::{Interruption, ResumingReader, Source, Sources};

/// The number of times that every node is tried. A replica may move between nodes during a round, so that each
/// of them reports a miss.
const MAX_ROUNDS: u32 = 4;
/// The delay before each further round, multiplied by the round's number.
const ROUND_BACKOFF: Duration = Duration::from_millis(200);

/// Opens `range` of a blob of `size` bytes.
///
/// # Errors
/// [`ReadBlobError::NotHere`] if no node provides the first byte.
pub(crate) async fn open(
    (me, store, agreed, peers): (NodeId, &Store, &ClusterState, &PeerBlobs),
    digest: &Digest,
    size: u64,
    range: Range<u64>,
) -> Result<ByteStream, ReadBlobError> {
    if let Some(body) = from_memory(store, digest, size, &range) {
        return Ok(body);
    }
    let holders = ReplicaSources {
        me,
        store: store.clone(),
        state: agreed.clone(),
        peers: peers.clone(),
        digest: *digest,
        size,
        queue: VecDeque::new(),
        round: 0,
    };
    // Boxed, because otherwise every read from memory would copy this large future.
    Box::pin(start_stream(ResumingReader::new(holders, *digest, size, range))).await
}

async fn start_stream(mut reader: ResumingReader<ReplicaSources>) -> Result<ByteStream, ReadBlobError> {
    // Fetch the first byte before committing to a response. Until then, the client can still try another node.
    match reader.next().await {
        Ok(first) => Ok(Box::pin(stream::iter(first.map(Ok)).chain(reader.into_stream()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ReadBlobError::NotHere),
        Err(error) => Err(ReadBlobError::Failed(error)),
    }
}

/// Returns `range` of a small blob if it is cached in memory.
pub fn from_memory(store: &Store, digest: &Digest, size: u64, range: &Range<u64>) -> Option<ByteStream> {
    let bytes = if size <= SMALL { store.small().get(digest) } else { None };
    let bytes = bytes.filter(|bytes| bytes.len() as u64 == size)?;
    Some(once(bytes.slice(range.start.min(size) as usize..range.end.min(size) as usize)))
}

/// Opens `range` of the local replica. Each chunk is verified as it is read.
///
/// # Errors
/// The replica is missing, corrupt or unreadable.
pub async fn from_disk(
    store: &Store,
    digest: &Digest,
    size: u64,
    range: Range<u64>,
) -> Result<ByteStream, ReadError> {
    if size <= SMALL {
        let bytes = store.read_small(digest, size).await?;
        return Ok(once(bytes.slice(range.start as usize..range.end as usize)));
    }
    let body = store.open_blob(digest, Some(range)).await?;
    Ok(Box::pin(body.map(|item| item.map_err(io::Error::other))))
}

fn once(bytes: Bytes) -> ByteStream {
    Box::pin(stream::iter((!bytes.is_empty()).then_some(Ok(bytes))))
}

/// The nodes that may store a blob, including this one.
struct ReplicaSources {
    me: NodeId,
    store: Store,
    state: ClusterState,
    peers: PeerBlobs,
    digest: Digest,
    size: u64,
    /// The nodes not yet tried in this round.
    queue: VecDeque<NodeId>,
    round: u32,
}

impl Sources for ReplicaSources {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        loop {
            while let Some(node) = self.queue.pop_front() {
                if let Some(body) = self.open_on(node, range.clone()).await {
                    return Ok(Source { node, body, is_verified: node == self.me, may_resume: true });
                }
            }
            if self.round == MAX_ROUNDS {
                return Err(io::Error::new(io::ErrorKind::NotFound, "no replica can serve the blob"));
            }
            // Even a zero-length sleep lasts until the next timer tick, a millisecond or two.
            if self.round > 0 {
                tokio::time::sleep(ROUND_BACKOFF * self.round).await;
            }
            self.round += 1;
            self.queue = self.replicas_by_preference().map_err(io::Error::other)?.into();
        }
    }

    fn on_interrupted(
        &mut self,
        Interruption { node, at, made_progress: gave_bytes, why }: Interruption,
    ) -> io::Result<()> {
        warn!(%node, digest = %self.digest, at, error = why, "blob transfer from peer interrupted, resuming from another replica");
        if gave_bytes {
            // Progress resets the round counter.
            self.round = 0;
        }
        Ok(())
    }

    fn cache_small(&mut self, blob: Bytes) {
        self.store.small().put(&self.digest, blob);
    }
}

impl ReplicaSources {
    /// Opens `range` on `node`, or returns `None` if that fails.
    async fn open_on(&self, node: NodeId, range: Range<u64>) -> Option<ByteStream> {
        let digest = &self.digest;
        if node == self.me {
            return match from_disk(&self.store, digest, self.size, range).await {
                Ok(body) => Some(body),
                Err(ReadError::NotFound) => {
                    let partition = self.state.view().and_then(|view| view.partition(digest.partition()));
                    if partition.is_ok_and(|partition| partition.owned_by(self.me)) {
                        self.store.report_missing(digest);
                    }
                    None
                }
                Err(error) => {
                    warn!(%digest, %error, "failed to read local replica, trying another node");
                    None
                }
            };
        }
        match self.peers.fetch(node, digest, Some(range)).await {
            Ok(fetched) if fetched.size == self.size => Some(fetched.body),
            Ok(fetched) => {
                warn!(%node, %digest, size = fetched.size, "replica has the wrong size, trying another node");
                None
            }
            Err(error) => {
                debug!(%node, %digest, %error, "failed to get blob from peer");
                None
            }
        }
    }

    /// Returns this node and its peers, in the order to try them.
    fn replicas_by_preference(&self) -> Result<Vec<NodeId>, StateError> {
        let view = self.state.view()?;
        let away = view.blob(&self.digest)?.map(|blob| blob.away).unwrap_or_default();
        let partition = view.partition(self.digest.partition())?;
        let silence =
            |node| if node == self.me { Some(Duration::ZERO) } else { self.peers.since_contact(node) };
        let peers = candidates::read_order(self.me, &partition, &away, &view.members()?, &silence);
        let mut order: Vec<NodeId> = std::iter::once(self.me).chain(peers).collect();
        // The local replica saves a network transfer, so it is passed over only if its disk is slow, not just behind.
        let disks = self.peers.disks();
        let is_slow = |node| if node == self.me { disks.is_slow(node) } else { disks.is_behind(node) };
        candidates::move_slow_last(&mut order, &silence, &is_slow);
        Ok(order)
    }
}
