//! Scrub metrics.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::Scrub;

pub(super) struct ScrubMetrics(pub Scrub);

impl Collector for ScrubMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let status = self.0.status();
        let mut gauge = |name: &str, help: &str, value: i64| {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
        };
        let help = "1 if this node's metadata differs from the majority's, or no majority agrees";
        gauge("trow_scrub_state_wrong", help, status.problem.is_some().into())?;
        let ended = status.ended_at_ms.unwrap_or(0) / 1000;
        gauge(
            "trow_scrub_ended_timestamp_seconds",
            "Unix time when the last scrub finished; 0 if none has",
            ended as i64,
        )
    }
}

impl fmt::Debug for ScrubMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meter").finish_non_exhaustive()
    }
}
