//! Metrics of upstream blobs: where reads were served from, and how fills ended.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::fills::Fills;

/// The source of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadSource {
    /// From this node's store.
    Local,
    /// From a fill that was already running.
    Shared,
    /// From a fill that this read started.
    Fill,
    /// Directly from the upstream, because the bytes were outside of the memory window.
    Direct,
    /// From the cluster's durable blobs.
    Durable,
    /// From the fetcher, which is another node.
    Peer,
}

/// The number of reads by source. Clones share the same counters.
#[derive(Clone, Default)]
pub struct ReadCounts(Arc<[AtomicU64; 6]>);

impl ReadCounts {
    /// Counts one read.
    pub fn count(&self, from: ReadSource) {
        self.0[from as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counts with their metric labels.
    fn all(&self) -> [(&'static str, u64); 6] {
        let of = |from: ReadSource| self.0[from as usize].load(Ordering::Relaxed);
        [
            ("here", of(ReadSource::Local)),
            ("shared", of(ReadSource::Shared)),
            ("fill", of(ReadSource::Fill)),
            ("straight", of(ReadSource::Direct)),
            ("durable", of(ReadSource::Durable)),
            ("peer", of(ReadSource::Peer)),
        ]
    }
}

/// Counts of reads and ended fills, and the number of running fills.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobStats {
    /// The number of running fills.
    pub filling: u64,
    /// The number of ended fills, by outcome label.
    pub fills: [(&'static str, u64); 3],
    /// The number of reads, by source label.
    pub reads: [(&'static str, u64); 6],
}

/// The Prometheus collector for [`BlobStats`].
pub struct BlobMetrics {
    pub fills: Fills,
    pub reads: ReadCounts,
}

impl BlobMetrics {
    /// Returns the current counts.
    pub fn stats(&self) -> BlobStats {
        BlobStats { filling: self.fills.in_flight(), fills: self.fills.ended(), reads: self.reads.all() }
    }
}

impl fmt::Debug for BlobMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobMetrics").finish_non_exhaustive()
    }
}

impl Collector for BlobMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let stats = self.stats();
        let help = "Upstream blob downloads in progress on this node";
        let gauge = ConstGauge::new(i64::try_from(stats.filling).unwrap_or(i64::MAX));
        gauge.encode(out.encode_descriptor(
            "trow_cache_fills_in_flight",
            help,
            None,
            MetricType::Gauge,
        )?)?;
        let help = "Upstream blob downloads on this node, by result";
        let mut family = out.encode_descriptor("trow_cache_fills", help, None, MetricType::Counter)?;
        for (result, count) in stats.fills {
            ConstCounter::new(count).encode(family.encode_family(&[("result", result)])?)?;
        }
        let help = "Reads of upstream blobs through this node, by source";
        let mut family = out.encode_descriptor("trow_cache_blob_reads", help, None, MetricType::Counter)?;
        for (source, count) in stats.reads {
            ConstCounter::new(count).encode(family.encode_family(&[("source", source)])?)?;
        }
        Ok(())
    }
}
