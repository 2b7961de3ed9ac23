//! Reads a blob through this node, from whichever node stores it.
//!
//! The local replica is tried first, then the [read cache](crate::read_cache), and then the peers in
//! [`candidates::read_order`]. Slow disks, including this node's, come last. Small blobs are read whole and cached
//! in memory.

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

use super::{ClusterBlobs, candidates};
use crate::durability::LocalReplicas;
use crate::peers::{FetchedBlob, PeerError};
use crate::read_cache::{CachedRead, FillKey, FillSources};
use crate::store::{ReadError, SMALL, Store};
use resuming::{Interruption, ResumingReader, Source, Sources, Verification};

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
    blobs: &ClusterBlobs,
    digest: &Digest,
    size: u64,
    range: Range<u64>,
) -> Result<ByteStream, ReadBlobError> {
    if let Some(body) = from_memory(&blobs.inner.local.store, digest, size, &range) {
        return Ok(body);
    }
    let holders = ReplicaSources { may_use_cache: true, ..ReplicaSources::new(blobs, *digest, size) };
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
    Ok(store.open_blob(digest, Some(range)).await?.into_byte_stream())
}

fn once(bytes: Bytes) -> ByteStream {
    Box::pin(stream::iter((!bytes.is_empty()).then_some(Ok(bytes))))
}

/// The nodes that may store a blob, including this one.
pub(crate) struct ReplicaSources {
    blobs: ClusterBlobs,
    digest: Digest,
    size: u64,
    /// The nodes not yet tried in this round.
    queue: VecDeque<NodeId>,
    round: u32,
    /// Whether the read cache has yet to be tried.
    may_use_cache: bool,
}

impl Sources for ReplicaSources {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        let me = self.blobs.inner.local.me;
        loop {
            while let Some(node) = self.queue.pop_front() {
                if let Some(body) = self.open_on(node, range.clone()).await {
                    let verification = if node == me { Verification::Done } else { Verification::None };
                    return Ok(Source { node, body, verification, may_resume: true });
                }
                if node == me
                    && std::mem::take(&mut self.may_use_cache)
                    && let Some(CachedRead { body, verification, .. }) =
                        self.open_in_cache(range.clone()).await?
                {
                    return Ok(Source { node, body, verification, may_resume: true });
                }
            }
            if self.round == MAX_ROUNDS {
                return Err(no_replica());
            }
            // Even a zero-length sleep lasts until the next timer tick, a millisecond or two.
            if self.round > 0 {
                tokio::time::sleep(ROUND_BACKOFF * self.round).await;
            }
            self.round += 1;
            self.queue = self.replicas_by_preference().map_err(io::Error::other)?.0.into();
        }
    }

    fn on_interrupted(
        &mut self,
        Interruption { node, at, made_progress: gave_bytes, why }: Interruption,
    ) -> io::Result<()> {
        if node == self.blobs.inner.local.me {
            // The store logs corruption and disk errors, and an eviction from the read cache is routine.
            debug!(digest = %self.digest, at, error = why, "local blob read interrupted, resuming from another replica");
        } else {
            warn!(%node, digest = %self.digest, at, error = why, "blob transfer from peer interrupted, resuming from another replica");
        }
        if gave_bytes {
            // Progress resets the round counter.
            self.round = 0;
        }
        Ok(())
    }

    fn cache_small(&mut self, blob: Bytes) {
        self.blobs.inner.local.store.small().put(&self.digest, blob);
    }
}

impl FillSources for ReplicaSources {
    fn seeds(&self) -> Vec<NodeId> {
        let (order, owners) = self.replicas_by_preference().unwrap_or_default();
        order.into_iter().filter(|node| owners.contains(node)).collect()
    }

    async fn open_peer(&mut self, node: NodeId, range: Range<u64>) -> Option<Source> {
        let fetched = self.blobs.inner.local.peers.fetch_any(node, &self.digest, self.size, range).await;
        Some(Source {
            node,
            body: self.check(node, fetched)?,
            verification: Verification::None,
            may_resume: true,
        })
    }

    fn may_serve_copy(&self) -> bool {
        true
    }
}

impl ReplicaSources {
    /// Creates sources that do not use the read cache.
    pub(crate) fn new(blobs: &ClusterBlobs, digest: Digest, size: u64) -> ReplicaSources {
        ReplicaSources {
            blobs: blobs.clone(),
            digest,
            size,
            queue: VecDeque::new(),
            round: 0,
            may_use_cache: false,
        }
    }

    /// Opens `range` on `node`, or returns `None` if that fails.
    async fn open_on(&self, node: NodeId, range: Range<u64>) -> Option<ByteStream> {
        let (digest, LocalReplicas { me, store, peers }) = (&self.digest, &self.blobs.inner.local);
        if node != *me {
            return self.check(node, peers.fetch(node, digest, Some(range)).await);
        }
        match from_disk(store, digest, self.size, range).await {
            Ok(body) => Some(body),
            Err(ReadError::NotFound) => {
                let partition =
                    self.blobs.inner.state.view().and_then(|view| view.partition(digest.partition()));
                if partition.is_ok_and(|partition| partition.owned_by(*me)) {
                    store.report_missing(digest);
                }
                None
            }
            Err(error) => {
                warn!(%digest, %error, "failed to read local replica, trying another node");
                None
            }
        }
    }

    /// Opens `range` in the read cache. Fails if its fill has already tried all replicas.
    async fn open_in_cache(&self, range: Range<u64>) -> io::Result<Option<CachedRead>> {
        let (cache, key) = (self.blobs.read_cache(), FillKey::pushed(self.digest, self.size));
        if let Some(read) = cache.open_complete(&key, range.clone()).await {
            return Ok(Some(read));
        }
        let sources = || ReplicaSources::new(&self.blobs, self.digest, self.size);
        cache.open_fill(&key, range, sources).await.map_err(|_| no_replica())
    }

    /// Returns the body of a peer's response, if it has the blob.
    fn check(&self, node: NodeId, response: Result<FetchedBlob, PeerError>) -> Option<ByteStream> {
        let digest = &self.digest;
        match response {
            Ok(fetched) if fetched.size == self.size => return Some(fetched.body),
            Ok(fetched) => {
                warn!(%node, %digest, size = fetched.size, "replica has the wrong size, trying another node");
            }
            Err(error) => debug!(%node, %digest, %error, "failed to get blob from peer"),
        }
        None
    }

    /// Returns this node and its peers in the order to try them, and the peers that are healthy, ready owners.
    fn replicas_by_preference(&self) -> Result<(Vec<NodeId>, Vec<NodeId>), StateError> {
        let (view, LocalReplicas { me, peers, .. }) =
            (self.blobs.inner.state.view()?, &self.blobs.inner.local);
        let away = view.blob(&self.digest)?.map(|blob| blob.away).unwrap_or_default();
        let (partition, members) = (view.partition(self.digest.partition())?, view.members()?);
        let silence = |node| if node == *me { Some(Duration::ZERO) } else { peers.since_contact(node) };
        let mut others = candidates::read_order(*me, &partition, &away, &members, &silence);
        let owners =
            candidates::spread_owners(&mut others, *me, &self.digest, (&partition, &members), &silence);
        let mut order: Vec<NodeId> = std::iter::once(*me).chain(others.iter().copied()).collect();
        // The local replica saves a network transfer, so it is passed over only if its disk is slow, not just behind.
        let disks = peers.disks();
        let is_slow = |node| if node == *me { disks.is_slow(node) } else { disks.is_behind(node) };
        candidates::move_slow_last(&mut order, &silence, &is_slow);
        others.truncate(owners);
        Ok((order, others))
    }
}

fn no_replica() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "no replica can serve the blob")
}
