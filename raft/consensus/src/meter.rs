//! Metrics for snapshots, checkpoints and applied entries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// A node's snapshot and checkpoint metrics. Clones share them.
#[derive(Clone)]
pub(crate) struct Meter {
    snapshots: Family<DirectionLabel, Counter>,
    snapshot_bytes: Family<DirectionLabel, Counter>,
    checkpoint_seconds: Histogram,
    /// The number of this node's snapshots that peers did not accept.
    pub(crate) rejections: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DirectionLabel {
    direction: &'static str,
}

/// Whether this node received a snapshot or sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    In,
    Out,
}

impl Direction {
    fn label(self) -> DirectionLabel {
        DirectionLabel { direction: if self == Direction::In { "in" } else { "out" } }
    }
}

impl Default for Meter {
    fn default() -> Self {
        let meter = Meter {
            snapshots: Family::default(),
            snapshot_bytes: Family::default(),
            rejections: Counter::default(),
            // 1 ms to about 33 s.
            checkpoint_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
        };
        // Create both series up front, so that `rate()` sees the first snapshot.
        for direction in [Direction::In, Direction::Out] {
            drop(meter.snapshots.get_or_create(&direction.label()));
            drop(meter.snapshot_bytes.get_or_create(&direction.label()));
        }
        meter
    }
}

impl Meter {
    /// Records snapshot bytes sent or received.
    pub(crate) fn record_snapshot_bytes(&self, direction: Direction, bytes: usize) {
        self.snapshot_bytes.get_or_create(&direction.label()).inc_by(bytes as u64);
    }

    /// Records a snapshot that was transferred and installed.
    pub(crate) fn record_snapshot(&self, direction: Direction) {
        self.snapshots.get_or_create(&direction.label()).inc();
    }

    /// Records the duration of a checkpoint.
    pub(crate) fn record_checkpoint(&self, took: Duration) {
        self.checkpoint_seconds.observe(took.as_secs_f64());
    }

    /// Registers the metrics with `registry`, which must not have a prefix.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let this = self.clone();
        let help = "Snapshots sent to peers or installed on this node";
        registry.register("trow_raft_snapshots", help, this.snapshots);
        let help = "Bytes of snapshots sent and received";
        registry.register("trow_raft_snapshot_bytes", help, this.snapshot_bytes);
        let help = "Duration of metadata checkpoints";
        registry.register("trow_raft_checkpoint_seconds", help, this.checkpoint_seconds);
    }
}

/// The number of entries applied since startup and the total time spent applying them.
#[derive(Debug, Default)]
pub(super) struct ApplyCost {
    entries: AtomicU64,
    nanos: AtomicU64,
}

impl ApplyCost {
    /// Records a batch. `time` covers only decoding and applying, not waiting.
    pub(super) fn add(&self, entries: usize, time: Duration) {
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the total number of entries and the total time.
    pub(super) fn total(&self) -> (u64, Duration) {
        let nanos = self.nanos.load(Ordering::Relaxed);
        (self.entries.load(Ordering::Relaxed), Duration::from_nanos(nanos))
    }
}
