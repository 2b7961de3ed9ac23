//! Cache eviction metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// Counters for evicted blobs. Clones share the same values.
#[derive(Clone, Debug, Default)]
pub struct EvictionMetrics {
    blobs: Counter,
    bytes: Counter,
}

impl EvictionMetrics {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Cached blobs evicted from this node, to free space or because they were unreferenced";
        registry.register("trow_cache_evicted_blobs", help, self.blobs.clone());
        registry.register(
            "trow_cache_evicted_bytes",
            "Bytes of cached blobs evicted from this node",
            self.bytes.clone(),
        );
    }

    pub(super) fn record_eviction(&self, bytes: u64) {
        self.blobs.inc();
        self.bytes.inc_by(bytes);
    }
}
