//! This node's running fills. Concurrent readers of a blob share one fill.
//!
//! A fill is shared across the repositories of one registry, but not across registries, because another
//! registry could send arbitrary data until the digest is checked. Private and public repositories never share
//! a fill, nor do repositories that the access policy restricts. A fill continues when its readers disconnect.
//! A *background* fill has had no client yet. It is cancelled if a client needs its connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use trow_api_oci::http::task;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::{Host, UpstreamName};
use trow_blobs::fill::Reader;
use trow_blobs::read_cache::FillKey;
use trow_blobs::store::Staged;
use trow_raft_types::{Digest, NodeId};

use super::ahead::Budget;
use super::fill::UpstreamFill;
use super::fill::run::{FillOutcome, run};
use super::fill::sources::Sources;
use super::replication::ReplicationQueue;
use crate::cache::local_blobs::{BlobRequest, LocalBlobs};

/// The maximum number of concurrent fills. Each uses a connection and about two store batches of memory.
const CONCURRENCY: usize = 48;
/// The limit for one registry, so that a slow one does not block the others.
const PER_HOST: usize = 16;
/// How long a failure is cached, so that many retrying clients cause only one upstream request.
const FAILURE_TTL: Duration = Duration::from_secs(3);

/// The table of running fills. Cheap to clone.
#[derive(Clone)]
pub struct Fills {
    inner: Arc<Inner>,
}

struct Inner {
    local: LocalBlobs,
    sources: Sources,
    running: Mutex<HashMap<Key, Arc<UpstreamFill>>>,
    /// Notified after a fill has left `running`.
    removed: watch::Sender<()>,
    permits: Semaphore,
    /// The permits of each registry.
    host_permits: Mutex<HashMap<Host, Arc<Semaphore>>>,
    replication: ReplicationQueue,
    ended: EndedFills,
}

/// A fill's sharing scope, and the blob's digest and size.
type Key = (SharingScope, Digest, u64);

/// The repositories whose readers share fills.
#[derive(Clone, PartialEq, Eq, Hash)]
enum SharingScope {
    /// All private or all public repositories of a registry.
    Registry {
        host: Host,
        private: bool,
    },
    Repository(UpstreamName),
}

/// The number of ended fills, by outcome.
#[derive(Default)]
struct EndedFills {
    kept: AtomicU64,
    passed: AtomicU64,
    failed: AtomicU64,
}

/// How a blob can be read on this node.
pub enum Joined {
    /// The blob is in the store.
    Stored,
    /// The reader joined a running fill, which may fetch from another repository.
    Shared(Reader, Arc<UpstreamFill>),
    /// The reader started a new fill.
    Started(Reader, Arc<UpstreamFill>),
}

impl Fills {
    /// Creates the table for node `me`, which stores blobs in `local`. Must be called within a Tokio runtime.
    pub fn new(me: NodeId, local: LocalBlobs, sources: Sources) -> Fills {
        let (ring, peers) = (sources.ring.clone(), sources.peers.clone());
        let second_copies = ReplicationQueue::start(me, ring, peers, local.origins.clone());
        let inner = Inner {
            local,
            sources,
            running: Mutex::default(),
            removed: watch::Sender::default(),
            permits: Semaphore::new(CONCURRENCY),
            host_permits: Mutex::default(),
            replication: second_copies,
            ended: EndedFills::default(),
        };
        Fills { inner: Arc::new(inner) }
    }

    /// Reads a range of the blob. Joins its fill, or starts one if there is none.
    pub fn join(&self, request: &BlobRequest) -> Joined {
        self.join_or_start(request, None)
    }

    /// Like [`Fills::join`], but a new fill runs in the background and writes to `reserved`.
    pub fn join_in_background(&self, request: &BlobRequest, reserved: Staged) -> Joined {
        self.join_or_start(request, Some(reserved))
    }

    /// Returns whether another blob is being downloaded from the request's registry, in the background or for a client.
    pub fn is_fetching_others(
        &self,
        BlobRequest { name, digest, .. }: &BlobRequest,
        in_background: bool,
    ) -> bool {
        let is_other = |fill: &Arc<UpstreamFill>| {
            fill.name.host() == name.host()
                && fill.data.digest != *digest
                && fill.is_background() == in_background
        };
        self.inner.running.lock().values().any(|fill| is_other(fill) && !fill.data.has_ended())
    }

    fn join_or_start(&self, request: &BlobRequest, reserved: Option<Staged>) -> Joined {
        let BlobRequest { name, digest, size, range, .. } = request;
        let key = self.key(name, digest, *size);
        let mut running = self.inner.running.lock();
        if let Some(fill) = running.get(&key)
            && (!fill.data.has_failed() || fill.name == *name)
        {
            if reserved.is_none() {
                fill.set_foreground();
            }
            return Joined::Shared(fill.data.reader(range.clone()), Arc::clone(fill));
        }
        // A blob is in the store before its fill leaves the table.
        if self.inner.local.has(request) {
            return Joined::Stored;
        }
        let sibling = running.values().find(|other| other.name.host() == name.host());
        let fill = UpstreamFill::new(
            (name.clone(), self.inner.local.origins.public.is_private_blob(name, digest)),
            *digest,
            *size,
            Budget::new(sibling.map(|other| &other.ahead)),
            reserved,
        );
        let reader = fill.data.reader(range.clone());
        running.insert(key.clone(), Arc::clone(&fill));
        drop(running);
        let (fills, started) = (self.clone(), Arc::clone(&fill));
        // The fill continues if the caller is cancelled.
        task::spawn(async move { fills.run(key, fill).await });
        Joined::Started(reader, started)
    }

    /// Joins a running fill, but only one that reads from the upstream itself. Also returns its repository.
    pub fn join_in_flight(&self, request: &BlobRequest) -> Option<(Reader, UpstreamName)> {
        let key = self.key(&request.name, &request.digest, request.size);
        let running = self.inner.running.lock();
        let fill = running.get(&key).filter(|fill| fill.is_source())?;
        fill.set_foreground();
        Some((fill.data.reader(request.range.clone()), fill.name.clone()))
    }

    /// Returns the size of a blob being downloaded from the upstream, if readers of this repository may join
    /// its fill.
    pub fn in_flight_size(&self, name: &UpstreamName, digest: &Digest) -> Option<u64> {
        let (sharers, digest, _) = self.key(name, digest, 0);
        let running = self.inner.running.lock();
        let fits = |key: &Key| (&key.0, key.1) == (&sharers, digest);
        let mut arriving = running.iter().filter(|(key, fill)| fits(key) && fill.is_source());
        arriving.next().map(|((.., size), _)| *size)
    }

    /// Returns the key of the request's fill in the read cache, which is shared under the same rules.
    pub fn read_cache_key(&self, request: &BlobRequest) -> FillKey {
        let (scope, digest, size) = self.key(&request.name, &request.digest, request.size);
        let scope = match scope {
            SharingScope::Registry { host, private } => format!("{host} private={private}"),
            SharingScope::Repository(name) => name.as_stored().to_string(),
        };
        // Other nodes send a user blobs that they would not send to everyone.
        FillKey { digest, size, scope: format!("{scope} for_user={}", request.for_user) }
    }

    fn key(&self, name: &UpstreamName, digest: &Digest, size: u64) -> Key {
        let sharers = match self.inner.local.origins.is_restricted(name) {
            true => SharingScope::Repository(name.clone()),
            false => SharingScope::Registry {
                host: name.host().clone(),
                private: self.inner.local.origins.public.is_private_blob(name, digest),
            },
        };
        (sharers, *digest, size)
    }

    /// Waits until the complete downloads of a blob are stored. Readers receive their last byte earlier.
    pub async fn wait_until_stored(&self, digest: &Digest) {
        let is_storing =
            |(key, fill): (&Key, &Arc<UpstreamFill>)| key.1 == *digest && fill.data.readable() == key.2;
        let is_done = |(): &()| !self.inner.running.lock().iter().any(is_storing);
        // This cannot fail, since the sender lives as long as `self`.
        let _ = self.inner.removed.subscribe().wait_for(is_done).await;
    }

    /// Returns the number of running fills.
    pub fn in_flight(&self) -> u64 {
        self.inner.running.lock().values().filter(|fill| !fill.data.has_ended()).count() as u64
    }

    /// Returns the number of ended fills by outcome, with their metric labels.
    pub fn ended(&self) -> [(&'static str, u64); 3] {
        let EndedFills { kept, passed, failed } = &self.inner.ended;
        let counts = [("kept", kept), ("passed", passed), ("failed", failed)];
        counts.map(|(label, count)| (label, count.load(Ordering::Relaxed)))
    }

    async fn run(&self, key: Key, fill: Arc<UpstreamFill>) {
        let ended = tokio::select! {
            biased;
            () = self.until_preempted(&key, &fill) => return,
            ended = self.run_with_permits(&fill) => ended,
        };
        let EndedFills { kept, passed, failed } = &self.inner.ended;
        let count = match ended {
            FillOutcome::Stored { .. } => kept,
            FillOutcome::PassedThrough => passed,
            FillOutcome::Failed => failed,
        };
        count.fetch_add(1, Ordering::Relaxed);
        if ended == FillOutcome::Failed {
            tokio::time::sleep(FAILURE_TTL).await;
        }
        let mut running = self.inner.running.lock();
        // A fill for another repository may have replaced this one.
        if running.get(&key).is_some_and(|there| Arc::ptr_eq(there, &fill)) {
            running.remove(&key);
        }
        drop(running);
        self.inner.removed.send_replace(());
        if ended == (FillOutcome::Stored { from_node: false }) {
            self.inner.replication.push(fill.data.digest, fill.is_background());
        }
    }

    /// Waits until a background fill must yield to a client, and then fails it and removes it from the table.
    async fn until_preempted(&self, key: &Key, fill: &UpstreamFill) {
        while fill.is_background() && !fill.data.has_ended() {
            self.inner.sources.upstream.registries.until_contended(&fill.name).await;
            // Clients join under this lock.
            let mut running = self.inner.running.lock();
            if fill.is_background() && !fill.data.has_ended() {
                let why = "the download yielded to a client (upstream.concurrency)".to_owned();
                fill.data.fail(PullError::Unavailable { why, retry: FAILURE_TTL });
                running.remove(key);
                return;
            }
        }
        std::future::pending().await
    }

    /// Acquires the concurrency permits, then runs the fill.
    async fn run_with_permits(&self, fill: &UpstreamFill) -> FillOutcome {
        let Inner { local, sources, permits, .. } = &*self.inner;
        let host = fill.name.host();
        let new = || Arc::new(Semaphore::new(PER_HOST));
        let turn = self.inner.host_permits.lock().entry(host.clone()).or_insert_with(new).clone();
        // Take the registry's permit first, so that waiting for it does not block other registries.
        let permit = async { (turn.acquire().await, permits.acquire().await) };
        let ended = match permit.await {
            (Ok(_turn), Ok(_permit)) if fill.data.has_readers() || fill.ahead.is_used() => {
                run(fill, sources, local).await
            }
            // All readers have disconnected.
            _ => {
                fill.data.fail(PullError::Failed);
                FillOutcome::Failed
            }
        };
        let mut turns = self.inner.host_permits.lock();
        drop(turn);
        if turns.get(host).is_some_and(|turn| Arc::strong_count(turn) == 1) {
            turns.remove(host);
        }
        ended
    }
}
