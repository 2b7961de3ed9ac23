//! Counts this node's missing and surplus replicas.
//!
//! After startup, the files are compared with the metadata once, bucket by bucket in the background. After
//! that, only changed blobs are checked, so the cost is independent of the number of blobs. The counts serve
//! only the status and the metrics. Repair and removal do their own comparisons.

#[cfg(test)]
pub mod audit;
mod comparison;
mod partition;
mod repair_rate;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use trow_raft_state::StateError;
use trow_raft_types::PartitionId;

use crate::ClusterState;
use crate::store::{Store, StoreError, blocking};
use comparison::Comparison;

/// How long to count before publishing the result.
const TIME_SLICE: Duration = Duration::from_millis(50);
/// The minimum pause between two time slices while clients push.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// The interval for checking files that changed without a metadata change. The old view is also released then.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The retry delay after an error.
const RETRY: Duration = Duration::from_secs(30);
/// The number of blobs of a partition that was not counted yet.
const UNKNOWN: u64 = u64::MAX;
/// The counts, and the changes that they cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The log index up to which all entries are covered.
    pub index: u64,
    /// The position up to which all file changes are covered.
    files: u64,
    /// The number of partitions that are not counted yet, and are therefore excluded from `sum`.
    pub uncounted: u64,
    /// The totals of the counted partitions.
    pub sum: ReplicaTotals,
    /// The estimated time until no replica is missing, based on the last minute.
    pub done_in: Option<Duration>,
}

/// Totals of missing and surplus replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaTotals {
    /// Blobs that this node owns and does not have.
    pub missing: u64,
    /// The total size of the missing blobs, in bytes.
    pub missing_bytes: u64,
    /// Blobs that this node stores but neither owns nor has cached, or for which it is an away replica.
    pub surplus: u64,
    /// The log index at or before which the oldest of these differences arose. It is 0 after a change of owners,
    /// which affects blobs of any age.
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
    state: ClusterState,
    latest: watch::Sender<ReplicaCounts>,
    /// The cluster-wide number of blobs in each partition.
    blobs: Arc<[AtomicU64]>,
    /// Notified when a caller waits for fresh counts.
    refresh: Notify,
}

impl ReplicaCounter {
    /// Creates the counter for this node's store. Nothing is counted before [`ReplicaCounter::run`].
    pub fn new(store: Store, state: ClusterState) -> ReplicaCounter {
        let uncounted = u64::from(PartitionId::COUNT);
        let latest = watch::Sender::new(ReplicaCounts { uncounted, ..ReplicaCounts::default() });
        let blobs = PartitionId::all().map(|_| AtomicU64::new(UNKNOWN)).collect();
        ReplicaCounter { inner: Arc::new(Inner { store, state, latest, blobs, refresh: Notify::new() }) }
    }

    /// Returns the latest counts.
    pub fn latest(&self) -> ReplicaCounts {
        *self.inner.latest.borrow()
    }

    /// Returns counts that cover all changes before this call, or the latest counts after `limit`.
    pub async fn fresh(&self, limit: Duration) -> ReplicaCounts {
        let inner = &self.inner;
        let index = inner.state.view().and_then(|view| view.applied()).unwrap_or_default();
        let files = inner.store.changes().position();
        let covers =
            |counts: &ReplicaCounts| counts.uncounted == 0 && counts.index >= index && counts.files >= files;
        let mut latest = inner.latest.subscribe();
        if !covers(&latest.borrow()) {
            inner.refresh.notify_one();
            let _ = timeout(limit, latest.wait_for(covers)).await;
        }
        self.latest()
    }

    /// Returns the cluster-wide number of blobs in a partition, or `None` if it is not counted yet.
    pub fn blobs_in(&self, id: PartitionId) -> Option<u64> {
        let blobs = self.inner.blobs[usize::from(id.index())].load(Ordering::Relaxed);
        (blobs != UNKNOWN).then_some(blobs)
    }

    /// Keeps the counts up to date. Never returns.
    pub async fn run(self) {
        let inner = &self.inner;
        // The index records which files came from an upstream registry.
        inner.store.indexed().await;
        let mut applied = inner.state.applied.clone();
        let mut comparison = self.new_comparison();
        loop {
            applied.mark_unchanged();
            let begun = Instant::now();
            let (back, turn) = blocking(move || {
                let turn = comparison.step(TIME_SLICE);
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
                    comparison = self.new_comparison();
                    continue;
                }
            };
            if uncounted > 0 {
                // Pause for as long as counting took, because the log and clients need the disk too.
                sleep(begun.elapsed().min(TIME_SLICE * 4)).await;
                continue;
            }
            let rested = async {
                let _ = timeout(POLL_INTERVAL, applied.changed()).await;
                sleep(MIN_PAUSE).await;
            };
            tokio::select! {
                () = rested => {}
                () = inner.refresh.notified() => {}
            }
        }
    }

    fn new_comparison(&self) -> Comparison {
        let inner = &self.inner;
        inner.blobs.iter().for_each(|blobs| blobs.store(UNKNOWN, Ordering::Relaxed));
        Comparison::new(inner.store.clone(), inner.state.clone(), inner.blobs.clone())
    }
}
