//! Reading a blob of the cluster through this node, wherever its bytes are.
//!
//! The copy on this disk comes first, then other nodes in the order of [`candidates::to_read`]; slow disks
//! come last, also this one. What others send is not kept on this disk; small blobs are read whole and stay
//! in memory for the next reader.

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

use super::{AgreedState, candidates};
use crate::blobs::peers::PeerBlobs;
use crate::blobs::store::{ReadError, SMALL, Store};
use resuming::{Broken, ResumingReader, Source, Sources};

/// Every node is asked this often before the bytes are given up: a copy may move from one node to another
/// while they are asked, so that each of them says no.
const ROUNDS: u32 = 4;
/// The wait before each further round, times its number.
const PAUSE: Duration = Duration::from_millis(200);

/// Opens `range` of the blob of `size` bytes.
///
/// # Errors
/// [`ReadBlobError::NotHere`] when no node gives its first byte.
pub(super) async fn open(
    (me, store, agreed, peers): (NodeId, &Store, &AgreedState, &PeerBlobs),
    digest: &Digest,
    size: u64,
    range: Range<u64>,
) -> Result<ByteStream, ReadBlobError> {
    if let Some(body) = from_memory(store, digest, size, &range) {
        return Ok(body);
    }
    let holders = Holders {
        me,
        store: store.clone(),
        agreed: agreed.clone(),
        peers: peers.clone(),
        digest: *digest,
        size,
        queue: VecDeque::new(),
        round: 0,
    };
    // Boxed, or each read from memory would copy a future that has room for this.
    Box::pin(first_byte_and_rest(ResumingReader::new(holders, *digest, size, range))).await
}

async fn first_byte_and_rest(mut reader: ResumingReader<Holders>) -> Result<ByteStream, ReadBlobError> {
    // The first byte is fetched before anything is promised: until then the client can try another node as
    // well.
    match reader.next().await {
        Ok(first) => Ok(Box::pin(stream::iter(first.map(Ok)).chain(reader.into_stream()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ReadBlobError::NotHere),
        Err(error) => Err(ReadBlobError::Failed(error)),
    }
}

/// The bytes `range` of a small blob that is in memory.
pub fn from_memory(store: &Store, digest: &Digest, size: u64, range: &Range<u64>) -> Option<ByteStream> {
    let bytes = if size <= SMALL { store.small().get(digest) } else { None };
    let bytes = bytes.filter(|bytes| bytes.len() as u64 == size)?;
    Some(once(bytes.slice(range.start.min(size) as usize..range.end.min(size) as usize)))
}

/// The bytes `range` of the copy on this disk, each chunk of which is checked as it is read.
///
/// # Errors
/// There is none, or it is damaged or cannot be read.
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

/// The nodes that may hold a blob, this one included.
struct Holders {
    me: NodeId,
    store: Store,
    agreed: AgreedState,
    peers: PeerBlobs,
    digest: Digest,
    size: u64,
    /// Those that are still to be asked in this round.
    queue: VecDeque<NodeId>,
    round: u32,
}

impl Sources for Holders {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        loop {
            while let Some(node) = self.queue.pop_front() {
                if let Some(body) = self.ask(node, range.clone()).await {
                    return Ok(Source { node, body, is_checked: node == self.me, may_resume: true });
                }
            }
            if self.round == ROUNDS {
                return Err(io::Error::new(io::ErrorKind::NotFound, "no replica can serve the blob"));
            }
            // Even a sleep of no time lasts until the timer's next tick, a millisecond or two.
            if self.round > 0 {
                tokio::time::sleep(PAUSE * self.round).await;
            }
            self.round += 1;
            self.queue = self.in_order().map_err(io::Error::other)?.into();
        }
    }

    fn broke_off(&mut self, Broken { node, at, gave_bytes, why }: Broken) -> io::Result<()> {
        warn!(%node, digest = %self.digest, at, error = why, "blob transfer from peer interrupted, resuming from another replica");
        if gave_bytes {
            // A source that gave bytes earns the others all rounds again.
            self.round = 0;
        }
        Ok(())
    }

    fn keep_small(&mut self, blob: Bytes) {
        self.store.small().put(&self.digest, blob);
    }
}

impl Holders {
    /// The bytes from one node, if it has them.
    async fn ask(&self, node: NodeId, range: Range<u64>) -> Option<ByteStream> {
        let digest = &self.digest;
        if node == self.me {
            return match from_disk(&self.store, digest, self.size, range).await {
                Ok(body) => Some(body),
                Err(ReadError::NotHere) => {
                    let partition = (self.agreed.view)().and_then(|view| view.partition(digest.partition()));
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

    /// This node, then its peers in the order to ask them.
    fn in_order(&self) -> Result<Vec<NodeId>, StateError> {
        let view = (self.agreed.view)()?;
        let away = view.blob(&self.digest)?.map(|blob| blob.away).unwrap_or_default();
        let partition = view.partition(self.digest.partition())?;
        let silence = |node| if node == self.me { Some(Duration::ZERO) } else { self.peers.silence(node) };
        let peers = candidates::to_read(self.me, &partition, &away, &view.members()?, &silence);
        let mut order: Vec<NodeId> = std::iter::once(self.me).chain(peers).collect();
        // A copy on this disk saves the network, so it takes more to pass it over.
        let disks = self.peers.disks();
        let is_slow = |node| if node == self.me { disks.is_slow(node) } else { disks.is_behind(node) };
        candidates::slow_last(&mut order, &silence, &is_slow);
        Ok(order)
    }
}
