//! Repair metrics.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::fetch::FetchOutcome;
use super::rate_limit::RateLimiter;

/// The repair metrics of one node. Cheap to clone; clones share the counters.
#[derive(Clone)]
pub struct RepairMetrics {
    limit: Arc<RateLimiter>,
    pub(super) queue: Gauge,
    fetches: Family<ResultLabel, Counter>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

impl RepairMetrics {
    pub(super) fn new(limit: Arc<RateLimiter>) -> RepairMetrics {
        let meter = RepairMetrics { limit, queue: Gauge::default(), fetches: Family::default() };
        for result in ["done", "failed"] {
            drop(meter.fetches.get_or_create(&ResultLabel { result }));
        }
        meter
    }

    pub(super) fn record_fetch(&self, outcome: &FetchOutcome) {
        let result = if *outcome == FetchOutcome::Done { "done" } else { "failed" };
        self.fetches.get_or_create(&ResultLabel { result }).inc();
    }

    /// Returns the number of missing blobs that are queued for repair.
    pub fn queued_blobs(&self) -> u64 {
        self.queue.get().try_into().unwrap_or(0)
    }

    /// Registers the metrics with `registry`, which must have no prefix.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Missing blobs queued for repair on this node";
        registry.register("trow_repair_queue_blobs", help, self.queue.clone());
        let help = "Repair attempts, by result";
        registry.register("trow_repair_fetches", help, self.fetches.clone());
        registry.register("trow_repair_bytes", "Bytes fetched from peers for repair", self.limit.taken());
    }
}
