//! Audit log metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = [(&'static str, &'static str); 1];

#[derive(Default)]
pub(crate) struct Metrics {
    lines: Family<Labels, Counter>,
    lost: Family<Labels, Counter>,
    bytes: Family<Labels, Gauge>,
}

/// The metrics for either change records or request records.
pub(crate) struct SegmentMetrics {
    pub lines: Counter,
    pub lost: Counter,
    pub bytes: Gauge,
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("trow_audit_lines", "Records written to the audit log", self.lines.clone());
        let help = "Audit records that were dropped because they could not be written";
        registry.register("trow_audit_lost_lines", help, self.lost.clone());
        registry.register("trow_audit_bytes", "Size of the audit log on this node", self.bytes.clone());
    }

    pub(crate) fn for_kind(&self, kind: &'static str) -> SegmentMetrics {
        let labels = [("kind", kind)];
        let (lines, lost) =
            (self.lines.get_or_create(&labels).clone(), self.lost.get_or_create(&labels).clone());
        SegmentMetrics { lines, lost, bytes: self.bytes.get_or_create(&labels).clone() }
    }
}
