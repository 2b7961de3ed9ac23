//! Evicts cached blobs when the disk is full, least recently read first.
//!
//! Above the high watermark, the read cache yields first. If that is not enough, blobs are evicted until usage reaches the low watermark (`watermarks.rs`). Durable
//! blobs are never evicted. If they alone fill the disk, new upstream blobs are streamed without being cached.
//!
//! The blobs of images in use are evicted last, and only to get below the high watermark.
//!
//! Eviction does not wait for reads. An open file remains readable, and its space is freed when it is closed.
//!
//! - **Invariant:** a blob is evicted only under its digest's lock, against the current metadata, and if
//!   `rule.rs` allows it. It is kept if the metadata lists it, if it was recently acknowledged, or if it
//!   belongs to a pinned image. `store/delete.rs` also requires it to be a cache entry of this cluster.
//! - **Invariant:** nothing is evicted before this process has fenced the store, because it does not know what
//!   earlier processes acknowledged.

mod in_use;
mod metrics;
mod orphans;
mod recovery;
mod rule;
mod space;
#[cfg(test)]
mod tests;
mod unlink;
mod watermarks;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

pub use in_use::EvictedInUse;
pub use metrics::EvictionMetrics;
use parking_lot::Mutex;
use space::CacheSpace;
pub use space::DiskUsageFn;
use tokio::time::{Instant, sleep, timeout};
use trow_blobs::ClusterState;
use trow_blobs::removal::{Fence, RemovalError};
use trow_blobs::store::{Eviction, ReserveSpace, SpaceReservation, Store, StoreError};
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use unlink::Unlinker;
pub use watermarks::Watermarks;

/// The interval between disk usage checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before another attempt after eviction failed to free enough space.
const BACKOFF: Duration = Duration::from_secs(10);
/// The time that a pull waits for free space before it continues without caching.
const SPACE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between scans for blobs that no cached manifest references.
const ORPHAN_SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// The minimum interval between fences whose only purpose is to evict acknowledged blobs.
const FENCE_INTERVAL: Duration = Duration::from_secs(60);

/// An eviction failure. Eviction is retried.
#[derive(Debug, thiserror::Error)]
pub enum EvictError {
    /// The store could not be fenced.
    #[error("fence the store")]
    Fence(#[from] RemovalError),
    /// The metadata store cannot be read.
    #[error("read the metadata store")]
    State(#[from] StateError),
    /// The files cannot be read or unlinked.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The result of an eviction pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evicted {
    /// Number of blobs.
    pub blobs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The number of other blobs kept only because they were recently acknowledged.
    pub acknowledged: u64,
}

/// Evicts cached blobs from one store. Cheap to clone.
#[derive(Clone)]
pub struct Evictor {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    state: ClusterState,
    space: CacheSpace,
    unlinker: Unlinker,
    /// The lock that serializes eviction passes.
    pass_lock: tokio::sync::Mutex<()>,
    /// The end of the backoff period after a pass failed to free enough space.
    backoff_until: Mutex<Option<Instant>>,
    /// The time of the last fence made to evict acknowledged blobs.
    fenced_at: Mutex<Option<Instant>>,
}

impl Evictor {
    /// Creates an evictor and registers it with `store`, which then reserves cache space through it.
    pub fn new(store: Store, state: ClusterState, watermarks: Watermarks) -> Evictor {
        let files = store.clone();
        let disk = move || {
            let disk = files.disk();
            (disk.total, disk.free)
        };
        Evictor::with_disk(store, state, watermarks, Arc::new(disk))
    }

    /// Like [`Evictor::new`], with a custom source of disk usage.
    pub fn with_disk(
        store: Store,
        state: ClusterState,
        watermarks: Watermarks,
        disk: DiskUsageFn,
    ) -> Evictor {
        let fence = Fence::new(store.clone(), state.clone());
        let (files, cluster_state, meter) = (store.clone(), state.clone(), EvictionMetrics::default());
        let evicted_in_use = EvictedInUse::new(store.clone());
        let unlinker = Unlinker { store: files, state: cluster_state, fence, meter, evicted_in_use };
        let inner = Arc::new(Inner {
            store,
            state,
            space: CacheSpace::new(watermarks, disk),
            unlinker,
            pass_lock: tokio::sync::Mutex::default(),
            backoff_until: Mutex::default(),
            fenced_at: Mutex::default(),
        });
        // Use a weak reference, because the store must close when all other handles are dropped.
        let weak = Arc::downgrade(&inner);
        let make: ReserveSpace = Arc::new(move |bytes, eviction| {
            let evictor = weak.upgrade().map(|inner| Evictor { inner });
            Box::pin(async move {
                match eviction {
                    Eviction::Allowed => evictor?.reserve(bytes).await,
                    Eviction::Forbidden => evictor?.inner.space.reserve(bytes),
                }
            })
        });
        inner.store.space().set_reserve_space(make);
        Evictor { inner }
    }

    /// Returns the eviction metrics.
    pub fn metrics(&self) -> &EvictionMetrics {
        &self.inner.unlinker.meter
    }

    /// Returns the blobs of images in use that had to be evicted.
    pub fn evicted_in_use(&self) -> &EvictedInUse {
        &self.inner.unlinker.evicted_in_use
    }

    /// Evicts blobs whenever the disk is too full. Never returns.
    pub async fn run(self) {
        let Inner { store, state, space: room, pass_lock: turn, .. } = &*self.inner;
        let mut position = state.changes.position();
        recovery::complete_list(store, state).await;
        let (mut orphans_at, mut was_full) = (Instant::now() + POLL_INTERVAL, false);
        loop {
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                () = store.space().until_full() => {}
            }
            position = recovery::follow_changes(store, state, position).await;
            if orphans_at <= Instant::now() {
                report("unreferenced", self.evict_orphans(orphans::MIN_AGE).await);
                orphans_at = Instant::now() + ORPHAN_SCAN_INTERVAL;
            }
            self.evict_copies(0).await;
            let is_over = room.excess(0) > 0;
            if is_over && store.cached().totals().blobs > 0 && !self.is_backing_off() {
                let _turn = turn.lock().await;
                report("to free space", self.free_space(0).await);
            }
            let is_full = is_over && room.excess(0) > 0;
            if is_full && !was_full {
                tracing::warn!(
                    "disk usage exceeds cache.high_watermark with nothing left to evict, caching paused"
                );
            } else if was_full && !is_full {
                tracing::info!("caching resumed");
            }
            was_full = is_full;
        }
    }

    /// Reserves `bytes` for a cached blob, evicting other blobs if necessary and possible.
    pub async fn reserve(&self, bytes: u64) -> Option<SpaceReservation> {
        let Inner { store, space: room, pass_lock: turn, .. } = &*self.inner;
        if let Some(reserved) = room.reserve(bytes) {
            return Some(reserved);
        }
        let made = timeout(SPACE_TIMEOUT, async {
            let _turn = turn.lock().await;
            if let Some(reserved) = room.reserve(bytes) {
                return Some(reserved);
            }
            // Do not evict anything for a blob that cannot fit anyway.
            if room.excess(bytes) > store.cached().totals().bytes + store.copies().stats().bytes {
                return None;
            }
            self.evict_copies(bytes).await;
            let reserved = room.reserve(bytes);
            if reserved.is_some()
                || self.is_backing_off()
                || room.excess(bytes) > store.cached().totals().bytes
            {
                return reserved;
            }
            report("to free space for another blob", self.free_space(bytes).await);
            room.reserve(bytes)
        });
        // After a timeout, another task may have freed space.
        made.await.unwrap_or_else(|_| room.reserve(bytes))
    }

    /// Evicts copies from the read cache until `bytes` fit below the high watermark.
    async fn evict_copies(&self, bytes: u64) {
        let inner = Arc::clone(&self.inner);
        let is_short = move |space: &CacheSpace| space.excess(bytes.saturating_add(space.reserved())) > 0;
        if inner.store.copies().stats().blobs > 0 && is_short(&inner.space) {
            blocking(move || inner.store.copies().evict_unused_while(|| is_short(&inner.space))).await;
        }
    }

    /// Evicts down to the low watermark, or further if needed to fit `bytes`. Images in use are not evicted for that.
    /// The caller must hold `pass_lock`.
    async fn free_space(&self, bytes: u64) -> Result<Evicted, EvictError> {
        let Inner { space: room, unlinker, .. } = &*self.inner;
        let evicted = unlinker.evict(room.to_evict(bytes), room.excess(0)).await;
        let is_short = room.excess(bytes) > 0;
        *self.inner.backoff_until.lock() = (is_short || evicted.is_err()).then(|| Instant::now() + BACKOFF);
        if is_short && evicted.as_ref().is_ok_and(|evicted| evicted.acknowledged > 0) && self.may_fence() {
            // After a second fence, the acknowledged blobs can be evicted.
            unlinker.fence.advance().await?;
        }
        evicted
    }

    /// Evicts blobs that no cached manifest references and that were not read within `age`.
    async fn evict_orphans(&self, age: Duration) -> Result<Evicted, EvictError> {
        let Inner { store, state, unlinker, pass_lock: turn, .. } = &*self.inner;
        let (store, state) = (store.clone(), state.clone());
        let orphans = blocking(move || {
            orphans::remove_copies(&store, &state, age)?;
            orphans::find(&store, &state, age)
        });
        let orphans = orphans.await?;
        let mut evicted = Evicted::default();
        if !orphans.is_empty() {
            let _turn = turn.lock().await;
            unlinker.evict_batch(&orphans, u64::MAX, &mut evicted, &mut HashSet::new()).await?;
        }
        Ok(evicted)
    }

    fn is_backing_off(&self) -> bool {
        self.inner.backoff_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Returns whether enough time has passed for another fence, and if so records that the caller fences now.
    fn may_fence(&self) -> bool {
        let mut fenced_at = self.inner.fenced_at.lock();
        let may = fenced_at.is_none_or(|at| at + FENCE_INTERVAL <= Instant::now());
        if may {
            *fenced_at = Some(Instant::now());
        }
        may
    }
}

fn report(what: &str, done: Result<Evicted, EvictError>) {
    match done {
        Ok(Evicted { blobs: 0, .. }) => {}
        Ok(Evicted { blobs, bytes, .. }) => tracing::info!(blobs, bytes, what, "evicted cached blobs"),
        Err(EvictError::Store(err)) => {
            tracing::warn!(
                cause = &err as &dyn std::error::Error,
                what,
                "failed to evict cached blobs, will retry"
            );
        }
        Err(err) => tracing::debug!(cause = %err, what, "retrying cache eviction"),
    }
}
