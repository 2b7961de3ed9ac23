//! Garbage collection metrics: collected blobs, and unreferenced blobs awaiting collection.
//!
//! The leader counts unreferenced blobs periodically, never during a scrape, because the time taken is
//! proportional to their number.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};
use trow_api_admin::types::gc::GcReport;
use trow_raft_consensus::Metadata;

use super::{POLL_INTERVAL, Settings};
use crate::store::blocking;

/// The minimum interval between counts, unless `gc.interval` is shorter.
const COUNT_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum pause after a count, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 20;

type GaugeByState = Family<[(&'static str, &'static str); 1], Gauge>;

/// A node's garbage collection metrics. Clones share the same values.
#[derive(Clone, Default)]
pub struct GcMetrics {
    blobs: Counter,
    bytes: Counter,
    unused_blobs: GaugeByState,
    unused_bytes: GaugeByState,
}

impl GcMetrics {
    /// Registers the metrics in `registry`, which must not have a prefix.
    pub fn register(&self, registry: &mut Registry) {
        self.set_gauges(&GcReport::default());
        let this = self.clone();
        registry.register(
            "trow_gc_reclaimed_blobs",
            "Blobs deleted by garbage collection while this node was the leader",
            this.blobs,
        );
        registry.register(
            "trow_gc_reclaimed_bytes",
            "Bytes deleted by garbage collection, excluding additional replicas",
            this.bytes,
        );
        let help = "Unreferenced blobs, by garbage collection state; 0 unless this node is the leader";
        registry.register("trow_gc_unused_blobs", help, this.unused_blobs);
        registry.register(
            "trow_gc_unused_bytes",
            "Size of unreferenced blobs, excluding additional replicas",
            this.unused_bytes,
        );
    }

    /// Records the collection of a blob of `bytes` bytes.
    pub(super) fn record_collected(&self, bytes: u64) {
        self.blobs.inc();
        self.bytes.inc_by(bytes);
    }

    /// Periodically counts unreferenced blobs while this node is the leader. Never returns.
    pub async fn count_unused(&self, metadata: &Metadata, settings: Settings) {
        let every =
            if settings.interval.is_zero() { COUNT_INTERVAL } else { settings.interval.min(COUNT_INTERVAL) };
        let mut next = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let began = Instant::now();
            if !metadata.is_leader() {
                self.set_gauges(&GcReport::default());
                next = began;
            } else if next <= began {
                let view = metadata.local();
                // An unreadable metadata store terminates the process elsewhere.
                self.set_gauges(
                    &blocking(move || crate::gc::report::compute(&view, settings)).await.unwrap_or_default(),
                );
                next = Instant::now() + every.max(began.elapsed() * PAUSE_FACTOR);
            }
        }
    }

    fn set_gauges(&self, report: &GcReport) {
        let GcReport { due, undo, waiting, shared, .. } = report;
        for (fate, amount) in [("due", due), ("undo", undo), ("waiting", waiting), ("shared", shared)] {
            self.unused_blobs.get_or_create(&[("fate", fate)]).set(amount.blobs.cast_signed());
            self.unused_bytes.get_or_create(&[("fate", fate)]).set(amount.bytes.cast_signed());
        }
    }
}
