//! Compares the files with the metadata, partition by partition. All functions block.
//!
//! A partition's counts reflect the metadata at `snapshot`, and the files at `files` or later. Subsequent
//! changes are processed in the next step.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use trow_raft_consensus::{ChangeSet, Touched};
use trow_raft_state::{BlobRow, StateError, View};
use trow_raft_types::{Digest, PartitionId};

use super::partition::{Discrepancy, PartitionReplicas};
use super::repair_rate::RepairRate;
use super::{CountError, ReplicaCounts, ReplicaTotals, UNKNOWN};
use crate::ClusterState;
use crate::store::{Store, bucket_of_partition, partitions_of_bucket};

/// The number of rows read at a time.
const PAGE: usize = 1024;
/// The number of attempts, a millisecond apart, to read the metadata while it is not changing.
const TRIES: u32 = 200;
/// Partitions with too many discrepancies are compared repeatedly. The pause in between is this multiple of the
/// comparison's duration, which limits it to a tenth of the time.
const THROTTLE_FACTOR: u32 = 9;

/// The state of the incremental comparison.
pub(super) struct Comparison {
    store: Store,
    state: ClusterState,
    snapshot: Option<MetadataSnapshot>,
    /// The position in the feed of file changes.
    files: u64,
    partitions: Vec<PartitionReplicas>,
    /// The cluster-wide number of blobs in each partition.
    blobs: Arc<[AtomicU64]>,
    /// Partitions that are not compared yet.
    waiting: BTreeSet<PartitionId>,
    /// Changed partitions that have too many discrepancies to track individually.
    rescan: BTreeSet<PartitionId>,
    rescan_at: Instant,
    pace: RepairRate,
}

/// A view of the metadata and its position in the change feed.
struct MetadataSnapshot {
    view: View,
    position: u64,
    index: u64,
}

impl Comparison {
    /// Creates a comparison in which all partitions are waiting.
    pub(super) fn new(store: Store, state: ClusterState, blobs: Arc<[AtomicU64]>) -> Comparison {
        Comparison {
            files: store.changes().position(),
            store,
            state,
            snapshot: None,
            partitions: PartitionId::all().map(|_| PartitionReplicas::new()).collect(),
            blobs,
            waiting: PartitionId::all().collect(),
            rescan: BTreeSet::new(),
            rescan_at: Instant::now(),
            pace: RepairRate::default(),
        }
    }

    /// Processes all changes, then compares waiting partitions for about `time`.
    pub(super) fn step(&mut self, time: Duration) -> Result<ReplicaCounts, CountError> {
        let end = Instant::now() + time;
        let index = self.follow_changes()?;
        while self.snapshot.is_some()
            && let Some(first) = self.waiting.first().copied()
        {
            self.compare(bucket_of_partition(first))?;
            if Instant::now() >= end {
                break;
            }
        }
        let begun = Instant::now();
        if self.waiting.is_empty() && self.rescan_at <= begun {
            while let Some(first) = self.rescan.first().copied() {
                self.compare(bucket_of_partition(first))?;
                if begun.elapsed() >= time {
                    break;
                }
            }
            self.rescan_at = Instant::now() + begun.elapsed() * THROTTLE_FACTOR;
        }
        let mut sum = ReplicaTotals::default();
        self.partitions.iter().map(PartitionReplicas::sum).for_each(|partition| {
            sum.missing += partition.missing;
            sum.missing_bytes = sum.missing_bytes.saturating_add(partition.missing_bytes);
            sum.surplus += partition.surplus;
            sum.oldest = sum.oldest.into_iter().chain(partition.oldest).min();
        });
        let uncounted = self.waiting.len() as u64;
        let done_in = if uncounted > 0 { None } else { self.pace.remaining(&sum, Instant::now()) };
        Ok(ReplicaCounts { index, files: self.files, uncounted, sum, done_in })
    }

    /// Processes all changes since the last step. Returns the log index up to which everything is counted.
    fn follow_changes(&mut self) -> Result<u64, CountError> {
        let Some(now) = self.take_snapshot()? else {
            return Ok(self.snapshot.as_ref().map_or(0, |seen| seen.index));
        };
        let (changed, files) = self.store.changes().since(self.files);
        let before = self.snapshot.take();
        // Any new discrepancy arose at this index or later.
        let since = before.as_ref().map_or(0, |before| before.index);
        let news = match &before {
            Some(before) => self.state.changes.change_set_since(before.position),
            None => ChangeSet { placements: PartitionId::all().collect(), ..ChangeSet::default() },
        };
        for id in &news.partitions {
            self.invalidate(*id);
            self.blobs[index_of(*id)].store(UNKNOWN, Ordering::Relaxed);
        }
        for id in &news.placements {
            let owned = now.view.partition(*id)?.owned_by(self.state.me);
            if std::mem::replace(&mut self.partitions[index_of(*id)].owned, owned) != owned {
                self.invalidate(*id);
            }
        }
        if let Some(before) = &before {
            self.count_blobs(&before.view, &now.view, &news.blobs)?;
        }
        for digest in &news.blobs {
            self.update_blob(&now.view, digest, since)?;
        }
        // Blobs whose file changed without a metadata change.
        let mut touched = BTreeSet::new();
        for changed in changed {
            match changed {
                Touched::Blob(digest) => drop(touched.insert(digest)),
                Touched::Partition(id) => self.invalidate(id),
            }
        }
        for digest in touched.difference(&news.blobs) {
            self.update_file(&now.view, digest, since)?;
        }
        let index = now.index;
        (self.snapshot, self.files) = (Some(now), files);
        Ok(index)
    }

    /// Returns the current metadata with its position in the change feed, or `None` if it keeps changing.
    fn take_snapshot(&self) -> Result<Option<MetadataSnapshot>, CountError> {
        for _ in 0..TRIES {
            if let Some((view, position)) = self.state.changes.read_quiescent(|| self.state.view()) {
                let view = view?;
                let index = view.applied()?;
                return Ok(Some(MetadataSnapshot { view, position, index }));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(None)
    }

    /// Queues the partition for a full comparison.
    fn invalidate(&mut self, id: PartitionId) {
        self.partitions[index_of(id)].reset();
        self.rescan.remove(&id);
        self.waiting.insert(id);
    }

    /// Updates the number of blobs of partitions that are counted.
    fn count_blobs(&self, before: &View, now: &View, blobs: &BTreeSet<Digest>) -> Result<(), StateError> {
        for digest in blobs {
            let count = &self.blobs[index_of(digest.partition())];
            if count.load(Ordering::Relaxed) == UNKNOWN {
                continue;
            }
            match (before.blob(digest)?.is_some(), now.blob(digest)?.is_some()) {
                (false, true) => drop(count.fetch_add(1, Ordering::Relaxed)),
                (true, false) => drop(count.fetch_sub(1, Ordering::Relaxed)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Updates a blob whose file changed without a metadata change. If it is now missing, it may be of any age.
    fn update_file(&mut self, view: &View, digest: &Digest, since: u64) -> Result<(), StateError> {
        let is_missing = matches!(self.discrepancy(view, digest)?, Some(Discrepancy::Missing { .. }));
        self.update_blob(view, digest, if is_missing { 0 } else { since })
    }

    fn discrepancy(&self, view: &View, digest: &Digest) -> Result<Option<Discrepancy>, StateError> {
        let owned = self.partitions[index_of(digest.partition())].owned;
        let here = || self.store.size_of(digest).is_some() && is_replica(&self.store, digest, owned);
        Ok(view.blob(digest)?.and_then(|row| Discrepancy::detect(&row, owned, here(), self.state.me)))
    }

    fn update_blob(&mut self, view: &View, digest: &Digest, since: u64) -> Result<(), StateError> {
        let id = digest.partition();
        let wrong =
            if self.partitions[index_of(id)].is_tracked() { self.discrepancy(view, digest)? } else { None };
        let partition = &mut self.partitions[index_of(id)];
        if partition.is_tracked()
            && let Some(size) = partition.update(digest, wrong, since)
        {
            self.pace.record(1, size);
        }
        if partition.is_compared() && !partition.is_tracked() {
            self.rescan.insert(id);
        }
        Ok(())
    }

    /// Compares the queued partitions of a bucket.
    fn compare(&mut self, bucket: u8) -> Result<(), CountError> {
        let Some(seen) = &self.snapshot else { return Ok(()) };
        let due = |id: &PartitionId| self.waiting.contains(id) || self.rescan.contains(id);
        let due: Vec<PartitionId> = partitions_of_bucket(bucket).filter(due).collect();
        let rows = due.iter().map(|id| rows(&seen.view, *id)).collect::<Result<Vec<_>, _>>()?;
        let files: HashSet<Digest> = match self.store.is_counted(bucket) {
            true => self.store.list(bucket)?,
            false => self.store.count_bytes(bucket, |digest| size(&rows, digest))?,
        }
        .into_iter()
        .collect();
        let (me, store) = (self.state.me, &self.store);
        for (id, rows) in due.iter().zip(rows) {
            let partition = &mut self.partitions[index_of(*id)];
            let (owned, before) = (partition.owned, partition.is_compared().then(|| partition.sum()));
            self.blobs[index_of(*id)].store(rows.len() as u64, Ordering::Relaxed);
            let wrong = |(digest, row): (Digest, BlobRow)| {
                let here = files.contains(&digest) && is_replica(store, &digest, owned);
                Some((digest, Discrepancy::detect(&row, owned, here, me)?))
            };
            partition.compared(rows.into_iter().filter_map(wrong));
            if let Some(before) = before {
                let now = partition.sum();
                let bytes = before.missing_bytes.saturating_sub(now.missing_bytes);
                self.pace.record(before.missing.saturating_sub(now.missing), bytes);
            }
            self.waiting.remove(id);
            self.rescan.remove(id);
        }
        Ok(())
    }
}

/// Returns whether an existing file counts as a replica. An owner's must be readable. Any other node may keep a file from
/// an upstream registry for the cache indefinitely, so that file is not surplus.
fn is_replica(store: &Store, digest: &Digest, owned: bool) -> bool {
    match owned {
        true => !store.unreadable().is_persistent(digest),
        false => store.cached().origin(digest).is_none(),
    }
}

/// Returns the rows of all blobs in a partition, ordered by digest.
fn rows(view: &View, id: PartitionId) -> Result<Vec<(Digest, BlobRow)>, StateError> {
    let mut all: Vec<(Digest, BlobRow)> = Vec::new();
    loop {
        let after = all.last().map(|(digest, _)| *digest);
        let mut page = view.blobs_in(id, after, PAGE)?;
        let is_last = page.len() < PAGE;
        all.append(&mut page);
        if is_last {
            return Ok(all);
        }
    }
}

/// Looks up the size of a blob in the rows of some partitions.
fn size(partitions: &[Vec<(Digest, BlobRow)>], digest: &Digest) -> Option<u64> {
    partitions.iter().find_map(|rows| {
        let found = rows.binary_search_by(|(other, _)| other.cmp(digest)).ok()?;
        rows.get(found).map(|(_, row)| row.size)
    })
}

fn index_of(id: PartitionId) -> usize {
    usize::from(id.index())
}
