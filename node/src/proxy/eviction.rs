//! Evicting cached blobs when the disk is full: the least recently read first.
//!
//! Above the high watermark blobs are evicted until the disk is at the low one (`watermarks.rs`). Blobs that the cluster
//! keeps stay. When they alone fill the disk, new blobs of other registries are passed on without being cached.
//!
//! Eviction does not wait for reads: whoever has a file open reads it to its end, and the disk has the space afterwards.
//!
//! - **Invariant:** a blob is evicted only under its digest's lock, with the state of that moment, and if `rule.rs` allows
//!   it: not if the state knows it, if it was acknowledged lately, or if it belongs to a pinned image. `store/delete.rs`
//!   also requires that it is a cache entry of this cluster.
//! - **Invariant:** nothing is evicted before this process has fenced the store, since it does not know what earlier
//!   processes acknowledged.

mod meter;
mod orphans;
mod recovery;
mod room;
mod rule;
#[cfg(test)]
mod tests;
mod unlink;
mod watermarks;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use trow_raft_state::StateError;

use crate::blobs::AgreedState;
use crate::blobs::removal::{Fence, RemovalError};
use crate::blobs::store::{MakeRoom, Reserved, Store, StoreError, blocking};
pub use meter::Meter;
pub use room::Disk;
use room::Room;
pub(crate) use rule::pinned;
use unlink::Unlinker;
pub use watermarks::Watermarks;

/// How often the disk is looked at.
const LOOK: Duration = Duration::from_secs(1);
/// How long to wait before trying again after no room could be made.
const STUCK: Duration = Duration::from_secs(10);
/// The longest that a pull waits for room. Then it goes on without caching.
const ROOM_WAIT: Duration = Duration::from_secs(2);
/// How often to look for blobs that no cached manifest names any more.
const ORPHANS: Duration = Duration::from_secs(600);
/// The least time between two fences that only serve to evict acknowledged blobs.
const FENCE_PAUSE: Duration = Duration::from_secs(60);

/// Why blobs could not be evicted. It is tried again.
#[derive(Debug, thiserror::Error)]
pub enum EvictError {
    /// The store could not be fenced.
    #[error("fence the store")]
    Fence(#[from] RemovalError),
    /// The state cannot be read.
    #[error("read the metadata store")]
    State(#[from] StateError),
    /// The files cannot be read or unlinked.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What was evicted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evicted {
    /// Number of blobs.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How many other blobs stay only because they were acknowledged lately.
    pub acknowledged: u64,
}

/// Evicts cached blobs from one store. Cheap to clone.
#[derive(Clone)]
pub struct Evictor {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    state: AgreedState,
    room: Room,
    unlinker: Unlinker,
    /// Held by the task that makes room. Others wait for it.
    turn: tokio::sync::Mutex<()>,
    /// After no room could be made, the time before which it is not tried again.
    stuck_until: Mutex<Option<Instant>>,
    /// When this last fenced the store to evict acknowledged blobs.
    fenced_at: Mutex<Option<Instant>>,
}

impl Evictor {
    /// For the store of this node. The store asks it for room from now on.
    pub fn new(store: Store, state: AgreedState, watermarks: Watermarks) -> Evictor {
        let files = store.clone();
        let disk = move || {
            let disk = files.disk();
            (disk.total, disk.free)
        };
        Evictor::with_disk(store, state, watermarks, Arc::new(disk))
    }

    /// As [`Evictor::new`], with another disk.
    pub fn with_disk(store: Store, state: AgreedState, watermarks: Watermarks, disk: Disk) -> Evictor {
        let fence = Fence::new(store.clone(), state.clone());
        let (files, agreed, meter) = (store.clone(), state.clone(), Meter::default());
        let unlinker = Unlinker { store: files, state: agreed, fence, meter };
        let inner = Arc::new(Inner {
            store,
            state,
            room: Room::new(watermarks, disk),
            unlinker,
            turn: tokio::sync::Mutex::default(),
            stuck_until: Mutex::default(),
            fenced_at: Mutex::default(),
        });
        // A weak reference, since the store must close when everybody else has dropped it.
        let weak = Arc::downgrade(&inner);
        let make: MakeRoom = Arc::new(move |bytes| {
            let evictor = weak.upgrade().map(|inner| Evictor { inner });
            Box::pin(async move { evictor?.room_for(bytes).await })
        });
        inner.store.space().make_room_with(make);
        Evictor { inner }
    }

    /// The metrics.
    pub fn meter(&self) -> &Meter {
        &self.inner.unlinker.meter
    }

    /// Evicts blobs whenever the disk is too full. Never returns.
    pub async fn run(self) {
        let Inner { store, state, room, turn, .. } = &*self.inner;
        let mut position = state.changes.position();
        recovery::complete_list(store, state).await;
        let (mut orphans_at, mut was_full) = (Instant::now() + LOOK, false);
        loop {
            tokio::select! {
                () = sleep(LOOK) => {}
                () = store.space().until_full() => {}
            }
            position = recovery::follow_changes(store, state, position).await;
            if orphans_at <= Instant::now() {
                report("unreferenced", self.evict_orphans(orphans::AGE).await);
                orphans_at = Instant::now() + ORPHANS;
            }
            let is_over = room.excess(0) > 0;
            if is_over && store.cached().totals().blobs > 0 && !self.is_stuck() {
                let _turn = turn.lock().await;
                report("to free space", self.make_room(0).await);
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

    /// Reserves `bytes` for a cached blob. Makes room if that is needed and possible.
    pub async fn room_for(&self, bytes: u64) -> Option<Reserved> {
        let Inner { store, room, turn, .. } = &*self.inner;
        if let Some(reserved) = room.reserve(bytes) {
            return Some(reserved);
        }
        let made = timeout(ROOM_WAIT, async {
            let _turn = turn.lock().await;
            if let Some(reserved) = room.reserve(bytes) {
                return Some(reserved);
            }
            // Nothing should go for a blob that will not fit anyway.
            if self.is_stuck() || room.excess(bytes) > store.cached().totals().bytes {
                return None;
            }
            report("to free space for another blob", self.make_room(bytes).await);
            room.reserve(bytes)
        });
        // After a timeout somebody else may have made room.
        made.await.unwrap_or_else(|_| room.reserve(bytes))
    }

    /// Evicts down to the low watermark, or further if `bytes` more need it. The caller holds the turn.
    async fn make_room(&self, bytes: u64) -> Result<Evicted, EvictError> {
        let Inner { room, unlinker, .. } = &*self.inner;
        let evicted = unlinker.evict(room.to_evict(bytes)).await;
        let is_short = room.excess(bytes) > 0;
        *self.stuck_until() = (is_short || evicted.is_err()).then(|| Instant::now() + STUCK);
        if is_short && evicted.as_ref().is_ok_and(|evicted| evicted.acknowledged > 0) && self.may_fence() {
            // After a second fence the acknowledged blobs may go.
            unlinker.fence.raise().await?;
        }
        evicted
    }

    /// Evicts blobs that no cached manifest names and nobody read within `age`.
    async fn evict_orphans(&self, age: Duration) -> Result<Evicted, EvictError> {
        let Inner { store, state, unlinker, turn, .. } = &*self.inner;
        let (store, state) = (store.clone(), state.clone());
        let orphans = blocking(move || orphans::find(&store, &state, age)).await?;
        let mut evicted = Evicted::default();
        if !orphans.is_empty() {
            let _turn = turn.lock().await;
            unlinker.evict_these(&orphans, u64::MAX, &mut evicted, &mut HashSet::new()).await?;
        }
        Ok(evicted)
    }

    fn stuck_until(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.inner.stuck_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_stuck(&self) -> bool {
        self.stuck_until().is_some_and(|until| Instant::now() < until)
    }

    /// Whether the last such fence was long ago; the caller fences now if so.
    fn may_fence(&self) -> bool {
        let mut fenced_at = self.inner.fenced_at.lock().unwrap_or_else(PoisonError::into_inner);
        let may = fenced_at.is_none_or(|at| at + FENCE_PAUSE <= Instant::now());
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
