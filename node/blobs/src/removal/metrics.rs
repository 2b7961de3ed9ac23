//! Metrics of this node's unknown, quarantined and unreadable files.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::Removal;
use crate::store::Store;

struct FileMetrics(Store);

impl Removal {
    /// Adds the metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(FileMetrics(self.store.clone())));
    }
}

impl Collector for FileMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let ((unknown, _), quarantined) = (self.0.count_unknown(), self.0.quarantine().count());
        for (name, help, value) in [
            (
                "trow_gc_unknown_files",
                "Blob files on this node that the metadata does not list",
                unknown.files,
            ),
            ("trow_gc_unknown_bytes", "Size of the unknown files", unknown.bytes),
            ("trow_quarantined_files", "Files in this node's quarantine", quarantined.files),
            ("trow_quarantined_bytes", "Size of the quarantined files", quarantined.bytes),
            (
                "trow_unreadable_blobs",
                "Blob files that stay unreadable on this node",
                self.0.unreadable().persistent(),
            ),
        ] {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&value.cast_signed())?;
        }
        let (name, help) = ("trow_blob_read_errors", "Reads of blob files that failed with a disk error");
        let mut errors = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        errors.encode_counter::<NoLabelSet, _, u64>(&self.0.unreadable().errors(), None)
    }
}

impl fmt::Debug for FileMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileMetrics").finish_non_exhaustive()
    }
}
