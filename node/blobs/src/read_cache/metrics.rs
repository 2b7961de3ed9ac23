//! The read cache's statistics and metrics.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::ReadCache;
use crate::store::CopyStats;

/// How a client's request was served.
#[derive(Clone, Copy)]
pub(super) enum Lookup {
    Hit,
    Shared,
    Miss,
    Bypass,
}

#[derive(Default)]
pub(super) struct Lookups([AtomicU64; 4]);

impl Lookups {
    pub(super) fn count(&self, lookup: Lookup) {
        self.0[lookup as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// The read cache's statistics. It counts clients' requests for large blobs that this node does not store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCacheStats {
    /// Requests served from a complete copy.
    pub hits: u64,
    /// Requests that joined a running fill.
    pub shared: u64,
    /// Requests that started a fill.
    pub misses: u64,
    /// Requests relayed from another node without the cache.
    pub bypassed: u64,
    /// The number of running fills.
    pub fills: u64,
    /// The copies on disk.
    pub copies: CopyStats,
}

impl ReadCache {
    /// Returns the current statistics.
    pub fn stats(&self) -> ReadCacheStats {
        let [hits, shared, misses, bypassed] =
            self.inner.lookups.0.each_ref().map(|count| count.load(Ordering::Relaxed));
        let fills = self.inner.fills.lock().len() as u64;
        ReadCacheStats { hits, shared, misses, bypassed, fills, copies: self.inner.store.copies().stats() }
    }
}

impl fmt::Debug for ReadCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadCache").finish_non_exhaustive()
    }
}

impl Collector for ReadCache {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let ReadCacheStats { hits, shared, misses, bypassed, fills, copies } = self.stats();
        let help = "Requests for large blobs that this node does not store, by read cache result";
        let mut family =
            out.encode_descriptor("trow_read_cache_requests", help, None, MetricType::Counter)?;
        for (result, count) in [("hit", hits), ("shared", shared), ("miss", misses), ("bypass", bypassed)] {
            ConstCounter::new(count).encode(family.encode_family(&[("result", result)])?)?;
        }
        let help = "Copies deleted from the read cache to free space, or because they were corrupt";
        let mut family =
            out.encode_descriptor("trow_read_cache_evictions", help, None, MetricType::Counter)?;
        for (reason, count) in [("space", copies.evicted), ("corrupt", copies.corrupt)] {
            ConstCounter::new(count).encode(family.encode_family(&[("reason", reason)])?)?;
        }
        for (name, help, value) in [
            ("trow_read_cache_bytes", "Size of the complete copies in the read cache", copies.bytes),
            ("trow_read_cache_capacity_bytes", "Size limit of the read cache", copies.capacity),
            ("trow_read_cache_fills_in_flight", "Transfers to the read cache in progress", fills),
        ] {
            ConstGauge::new(value).encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}
