//! What is counted for the metrics endpoint: snapshots, checkpoints and applied entries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The counters of one node. Clones count together.
#[derive(Clone)]
pub(crate) struct Meter {
    snapshots: Family<DirectionLabel, Counter>,
    snapshot_bytes: Family<DirectionLabel, Counter>,
    checkpoint_seconds: Histogram,
    /// How often a member did not take the state that this node sent.
    pub(crate) refusals: Counter,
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
            refusals: Counter::default(),
            // 1 ms to about 33 s.
            checkpoint_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
        };
        // Both series exist from the start, so that a rate sees the first snapshot.
        for direction in [Direction::In, Direction::Out] {
            drop(meter.snapshots.get_or_create(&direction.label()));
            drop(meter.snapshot_bytes.get_or_create(&direction.label()));
        }
        meter
    }
}

impl Meter {
    /// Bytes of a snapshot went over the network.
    pub(crate) fn snapshot_bytes(&self, direction: Direction, bytes: usize) {
        self.snapshot_bytes.get_or_create(&direction.label()).inc_by(bytes as u64);
    }

    /// A snapshot was transferred and became the state of its receiver.
    pub(crate) fn snapshot(&self, direction: Direction) {
        self.snapshots.get_or_create(&direction.label()).inc();
    }

    /// The state was made durable.
    pub(crate) fn checkpoint(&self, took: Duration) {
        self.checkpoint_seconds.observe(took.as_secs_f64());
    }

    /// Adds the counters to `registry`, which has no prefix of its own.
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

/// Entries applied since the start of the process, and the time that it took.
#[derive(Debug, Default)]
pub(super) struct ApplyCost {
    entries: AtomicU64,
    nanos: AtomicU64,
}

impl ApplyCost {
    /// Adds a batch. `time` is that of decoding and applying alone, without any waiting.
    pub(super) fn add(&self, entries: usize, time: Duration) {
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Entries and time so far.
    pub(super) fn total(&self) -> (u64, Duration) {
        let nanos = self.nanos.load(Ordering::Relaxed);
        (self.entries.load(Ordering::Relaxed), Duration::from_nanos(nanos))
    }
}
