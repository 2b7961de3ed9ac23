//! How many replicas are missing on this node, and how many it has that it need not have.
//!
//! After the start the files are compared with the agreed state once, bucket by bucket and beside other work. From then on
//! only blobs that changed are looked at, so the counts are cheap however many blobs there are. They are for the status and
//! the metrics: repair and removal look for themselves.

#[cfg(test)]
pub mod audit;
mod comparison;
mod pace;
mod partition;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use trow_raft_state::StateError;
use trow_raft_types::PartitionId;

use crate::blobs::AgreedState;
use crate::blobs::store::{Store, StoreError, blocking};
use comparison::Comparison;

/// How long to count before others see the result.
const TURN: Duration = Duration::from_millis(50);
/// The least pause between two turns while clients push.
const REST: Duration = Duration::from_millis(50);
/// How often to look for files that changed without a change of the state. Old rows of the state are let go of then, too.
const LOOK: Duration = Duration::from_secs(1);
/// When to try again after an error.
const RETRY: Duration = Duration::from_secs(30);
/// The number of blobs of a partition that was not counted yet.
const UNKNOWN: u64 = u64::MAX;
/// The counts, and what they cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// They cover all log entries up to this index.
    pub index: u64,
    /// They cover all changes of files up to this position.
    files: u64,
    /// How many partitions are not counted yet, and so are not in `sum`.
    pub uncounted: u64,
    /// The counts of the others.
    pub sum: Sum,
    /// How long it takes until no replica is missing, going by the last minute.
    pub done_in: Option<Duration>,
}

/// Replicas that are not as they should be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    /// Blobs that this node owns and does not have.
    pub missing: u64,
    /// Their bytes.
    pub missing_bytes: u64,
    /// Blobs that this node has and does not own, or that are away here.
    pub strays: u64,
    /// The log index since which the oldest of these exists, or an earlier one. It is 0 after a change of owners, which
    /// concerns blobs of any age.
    pub oldest: Option<u64>,
}

/// The comparison failed.
#[derive(Debug, thiserror::Error)]
enum CountError {
    #[error("read the metadata store")]
    State(#[from] StateError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Counts the replicas of one store. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaCounter {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    state: AgreedState,
    latest: watch::Sender<ReplicaCounts>,
    /// How many blobs each partition has in the whole cluster.
    blobs: Arc<[AtomicU64]>,
    /// Notified when somebody waits for new counts.
    asked: Notify,
}

impl ReplicaCounter {
    /// For the store of this node. Nothing is counted before [`ReplicaCounter::run`].
    pub fn new(store: Store, state: AgreedState) -> ReplicaCounter {
        let uncounted = u64::from(PartitionId::COUNT);
        let latest = watch::Sender::new(ReplicaCounts { uncounted, ..ReplicaCounts::default() });
        let blobs = PartitionId::all().map(|_| AtomicU64::new(UNKNOWN)).collect();
        ReplicaCounter { inner: Arc::new(Inner { store, state, latest, blobs, asked: Notify::new() }) }
    }

    /// The latest counts.
    pub fn latest(&self) -> ReplicaCounts {
        *self.inner.latest.borrow()
    }

    /// Counts that cover everything that changed before this call; the latest ones if that takes longer than `limit`.
    pub async fn now(&self, limit: Duration) -> ReplicaCounts {
        let inner = &self.inner;
        let index = (inner.state.view)().and_then(|view| view.applied()).unwrap_or_default();
        let files = inner.store.changes().position();
        let covers =
            |counts: &ReplicaCounts| counts.uncounted == 0 && counts.index >= index && counts.files >= files;
        let mut latest = inner.latest.subscribe();
        if !covers(&latest.borrow()) {
            inner.asked.notify_one();
            let _ = timeout(limit, latest.wait_for(covers)).await;
        }
        self.latest()
    }

    /// How many blobs a partition has in the whole cluster; none if they are not counted yet.
    pub fn blobs_in(&self, id: PartitionId) -> Option<u64> {
        let blobs = self.inner.blobs[usize::from(id.index())].load(Ordering::Relaxed);
        (blobs != UNKNOWN).then_some(blobs)
    }

    /// Counts again and again. Never returns.
    pub async fn run(self) {
        let inner = &self.inner;
        let mut applied = inner.state.applied.clone();
        let mut comparison = self.begin();
        loop {
            applied.mark_unchanged();
            let begun = Instant::now();
            let (back, turn) = blocking(move || {
                let turn = comparison.turn(TURN);
                (comparison, turn)
            })
            .await;
            comparison = back;
            let uncounted = match turn {
                Ok(counts) => {
                    inner.latest.send_replace(counts);
                    counts.uncounted
                }
                Err(err) => {
                    tracing::warn!(cause = %err, "failed to count missing replicas, will retry");
                    sleep(RETRY).await;
                    // Some changes may not have been counted.
                    comparison = self.begin();
                    continue;
                }
            };
            if uncounted > 0 {
                // As long as it took, since the log and clients need the disk too.
                sleep(begun.elapsed().min(TURN * 4)).await;
                continue;
            }
            let rested = async {
                let _ = timeout(LOOK, applied.changed()).await;
                sleep(REST).await;
            };
            tokio::select! {
                () = rested => {}
                () = inner.asked.notified() => {}
            }
        }
    }

    fn begin(&self) -> Comparison {
        let inner = &self.inner;
        inner.blobs.iter().for_each(|blobs| blobs.store(UNKNOWN, Ordering::Relaxed));
        Comparison::new(inner.store.clone(), inner.state.clone(), inner.blobs.clone())
    }
}
