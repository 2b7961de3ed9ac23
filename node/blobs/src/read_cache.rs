//! The read cache: a node keeps a copy of each large blob that it serves from another node.
//!
//! Concurrent requests share one [`Fill`], so a blob is transferred to a node once. The `tracker` assigns each
//! fill a source, which may be another fill, so no node's link limits a rollout. The store keeps the files and
//! decides which blobs are admitted.
//!
//! The cache is only an optimization. If it declines a request or fails during a response, the caller reads from
//! the nodes that store the blob. Callers also authorize each request.

mod follow;
mod metrics;
mod sweep;
mod tracker;
mod transfer;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use trow_api_oci::ByteStream;
use trow_api_oci::http::task;
use trow_api_oci::upstreams::PullError;
use trow_raft_types::{Digest, NodeId, RepoName};

use crate::ClusterState;
use crate::fill::{Fill, FillReadError};
use crate::peers::PeerBlobs;
use crate::read::resuming::{Source, Sources, Verification};
use crate::store::{SMALL, Store};
pub use metrics::ReadCacheStats;
use metrics::{Lookup, Lookups};
use tracker::Tracker;

/// The maximum number of concurrent fills. Each uses a connection and about 1 MiB of memory.
const FILLS_MAX: usize = 64;
/// How long a client waits for a fill's first bytes. The local disk may have stalled.
const START_TIMEOUT_SECS: u32 = 5;
/// A range may always wait for this many earlier bytes of a fill, or for this multiple of its own length.
const LOOKAHEAD: u64 = 4 << 20;
const LOOKAHEAD_FACTOR: u64 = 8;

/// Identifies a fill.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FillKey {
    /// The blob's digest.
    pub digest: Digest,
    /// The blob's size in bytes.
    pub size: u64,
    /// The group of readers that may share unverified data. Empty for a pushed blob.
    pub scope: String,
}

impl FillKey {
    /// Returns the key of a pushed blob.
    pub fn pushed(digest: Digest, size: u64) -> FillKey {
        FillKey { digest, size, scope: String::new() }
    }
}

/// Where a fill gets its data. [`Sources::open`] reads from the nodes that store the blob.
pub trait FillSources: Sources {
    /// Returns the nodes that are expected to store the blob, in order of preference.
    fn seeds(&self) -> Vec<NodeId>;

    /// Opens `range` on `node`, which is a seed or has the blob in its read cache.
    fn open_peer(&mut self, node: NodeId, range: Range<u64>) -> impl Future<Output = Option<Source>> + Send;

    /// Returns whether the client may read the blob's complete copy instead.
    fn may_serve_copy(&self) -> bool;

    /// Returns the upstream repository that the data so far came from.
    fn origin(&self) -> Option<RepoName> {
        None
    }

    /// Called when the data matches the digest. Returns the origin to store with the copy.
    fn on_verified(&self) -> Option<RepoName> {
        None
    }
}

/// Data from the read cache.
pub struct CachedRead {
    /// The requested bytes. An error of kind [`std::io::ErrorKind::InvalidData`] means that the blob is corrupt.
    /// After any other, the caller can continue from another source.
    pub body: ByteStream,
    /// Whether the data is from a complete copy, or from a fill.
    pub verification: Verification,
    /// The upstream repository that the data came from.
    pub origin: Option<RepoName>,
}

/// This node's read cache. Cheap to clone.
#[derive(Clone)]
pub struct ReadCache {
    inner: Arc<Inner>,
}

struct Inner {
    me: NodeId,
    store: Store,
    state: ClusterState,
    peers: PeerBlobs,
    tracker: Tracker,
    fills: Mutex<HashMap<FillKey, Arc<RunningFill>>>,
    /// Notified after a fill has left `fills`.
    fill_ended: watch::Sender<()>,
    lookups: Lookups,
}

struct RunningFill {
    data: Arc<Fill>,
    /// The origin that the first source reported.
    origin: OnceLock<Option<RepoName>>,
    /// Whether the fill is waiting for a source to respond, which has its own timeouts.
    is_opening_source: AtomicBool,
}

/// The result of looking up a blob's fill.
enum Joined {
    Shared(Arc<RunningFill>),
    Started(Arc<RunningFill>),
    /// A fill completed after the caller looked for a copy.
    Complete,
}

impl RunningFill {
    fn new(key: &FillKey) -> RunningFill {
        let data = Fill::new(key.digest, key.size);
        RunningFill { data, origin: OnceLock::new(), is_opening_source: AtomicBool::new(false) }
    }

    /// Waits for [`START_TIMEOUT_SECS`], not counting the time that a source takes to respond.
    async fn until_stuck(&self) {
        let mut waited = 0;
        while waited < START_TIMEOUT_SECS {
            tokio::time::sleep(Duration::from_secs(1)).await;
            waited += u32::from(!self.is_opening_source.load(Ordering::Relaxed));
        }
    }
}

impl ReadCache {
    pub(crate) fn new(me: NodeId, store: Store, state: ClusterState, peers: PeerBlobs) -> ReadCache {
        let (tracker, lookups) = (Tracker::default(), Lookups::default());
        let (fills, fill_ended) = (Mutex::default(), watch::Sender::default());
        ReadCache { inner: Arc::new(Inner { me, store, state, peers, tracker, fills, fill_ended, lookups }) }
    }

    /// Serves a client from a complete copy, if there is one. The caller must have checked that the client may read
    /// a blob of the copy's origin.
    pub async fn open_complete(&self, key: &FillKey, range: Range<u64>) -> Option<CachedRead> {
        let read = self.open_copy(key, range.clone()).await?;
        self.inner.store.copies().record_request(&key.digest, key.size, range.clone());
        self.inner.lookups.count(Lookup::Hit);
        Some(read)
    }

    /// Serves a client from the blob's fill, which is started if necessary. Returns `None` if the caller should read
    /// from other nodes instead.
    ///
    /// # Errors
    /// The fill failed before its first byte, because no source provides the blob.
    pub async fn open_fill<S: FillSources>(
        &self,
        key: &FillKey,
        range: Range<u64>,
        sources: impl FnOnce() -> S,
    ) -> Result<Option<CachedRead>, PullError> {
        // Small blobs are cached in memory.
        if key.size <= SMALL {
            return Ok(None);
        }
        let demand = self.inner.store.copies().record_request(&key.digest, key.size, range.clone());
        // A client that reads a few ranges of a large blob does not need the rest.
        let is_wanted = range.start == 0 || demand.bytes.max(range.end - range.start) >= key.size / 4;
        let (read, lookup) = match self.join(key, is_wanted.then_some(sources)) {
            // The error of a shared fill may apply only to the repository that started it.
            Some(Joined::Shared(fill)) if is_within_reach(&fill.data, &range) => {
                (self.wait_and_follow(&fill, range).await.unwrap_or(None), Lookup::Shared)
            }
            Some(Joined::Started(fill)) if is_within_reach(&fill.data, &range) => {
                (self.wait_and_follow(&fill, range).await?, Lookup::Miss)
            }
            Some(Joined::Complete) => (self.open_copy(key, range).await, Lookup::Hit),
            _ => (None, Lookup::Bypass),
        };
        self.inner.lookups.count(if read.is_some() { lookup } else { Lookup::Bypass });
        Ok(read)
    }

    /// Reads from a complete copy, without counting a client's request.
    pub async fn open_copy(&self, key: &FillKey, range: Range<u64>) -> Option<CachedRead> {
        if self.has_slow_disk() {
            return None;
        }
        let body = self.inner.store.open_copy(&key.digest, key.size, range).await?;
        Some(CachedRead {
            body,
            verification: Verification::Done,
            origin: self.inner.store.copies().origin(&key.digest),
        })
    }

    /// Reads from the blob's fill for another node, if one is running. Waits for its first bytes.
    pub async fn follow_for_peer(&self, key: &FillKey, range: Range<u64>) -> Option<CachedRead> {
        let fill = self.inner.fills.lock().get(key).cloned()?;
        self.wait_and_follow(&fill, range).await.ok()?
    }

    /// Like [`ReadCache::follow_for_peer`], but returns immediately.
    pub(crate) fn follow_now(&self, key: &FillKey, range: Range<u64>) -> Option<ByteStream> {
        let reader = self.inner.fills.lock().get(key)?.data.reader(range);
        Some(follow::stream(self.clone(), reader))
    }

    /// Waits until no fill of the blob is running.
    pub async fn wait_for_fills(&self, digest: &Digest) {
        let is_done = |(): &()| !self.inner.fills.lock().keys().any(|key| key.digest == *digest);
        // This cannot fail, since the sender lives as long as `self`.
        let _ = self.inner.fill_ended.subscribe().wait_for(is_done).await;
    }

    /// Returns the running fill, or starts one if there are `sources` and no usable copy.
    fn join<S: FillSources>(&self, key: &FillKey, sources: Option<impl FnOnce() -> S>) -> Option<Joined> {
        if self.has_slow_disk() || key.size > self.inner.store.copies().stats().capacity {
            return None;
        }
        let mut fills = self.inner.fills.lock();
        if let Some(fill) = fills.get(key) {
            return Some(Joined::Shared(Arc::clone(fill)));
        }
        let sources = sources.filter(|_| fills.len() < FILLS_MAX)?();
        // A fill adds its copy before it leaves `fills`, so checking under the lock cannot miss both.
        if self.inner.store.copies().contains(&key.digest) && sources.may_serve_copy() {
            return Some(Joined::Complete);
        }
        let fill = Arc::new(RunningFill::new(key));
        fills.insert(key.clone(), Arc::clone(&fill));
        drop(fills);
        // The fill continues if its clients disconnect, because they are likely to retry.
        task::spawn(transfer::run(self.clone(), key.clone(), Arc::clone(&fill), sources));
        Some(Joined::Started(fill))
    }

    async fn wait_and_follow(
        &self,
        fill: &RunningFill,
        range: Range<u64>,
    ) -> Result<Option<CachedRead>, PullError> {
        let mut reader = fill.data.reader(range);
        let started = tokio::select! {
            biased;
            started = reader.wait_for_start() => started,
            () = self.inner.peers.disks().until_slow(self.inner.me) => return Ok(None),
            () = fill.until_stuck() => return Ok(None),
        };
        match started {
            Ok(_) => {}
            Err(FillReadError::Failed(PullError::Failed) | FillReadError::OutsideWindow) => return Ok(None),
            Err(FillReadError::Failed(error)) => return Err(error),
        }
        let body = follow::stream(self.clone(), reader);
        Ok(Some(CachedRead {
            body,
            verification: Verification::AtEnd,
            origin: fill.origin.get().cloned().flatten(),
        }))
    }

    fn has_slow_disk(&self) -> bool {
        self.inner.peers.disks().is_slow(self.inner.me)
    }
}

/// Returns whether `range` is close enough to the fill's position to wait for it.
fn is_within_reach(fill: &Fill, range: &Range<u64>) -> bool {
    let reach = LOOKAHEAD.max((range.end - range.start).saturating_mul(LOOKAHEAD_FACTOR));
    range.start.saturating_sub(fill.readable()) <= reach
}
