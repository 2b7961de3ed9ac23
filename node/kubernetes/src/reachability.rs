//! The metric for the time since which the Kubernetes API has been unreachable.
//!
//! An error response counts as reachable. Nodes poll every few seconds, which bounds the metric's precision.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use time::OffsetDateTime;

use super::Kubernetes;

/// The Unix time in seconds of the first request without a response, or 0 if the last request got one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reachability(Arc<AtomicI64>);

impl Reachability {
    /// Records whether the request sent at `asked` received a response.
    pub(crate) fn record(&self, asked: OffsetDateTime, answered: bool) {
        if answered {
            self.0.store(0, Ordering::Relaxed);
        } else {
            let since = asked.unix_timestamp();
            let _ = self.0.compare_exchange(0, since, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    pub(crate) fn unreachable_since(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Collector for Reachability {
    fn encode(&self, mut out: DescriptorEncoder) -> Result<(), fmt::Error> {
        let name = "trow_kubernetes_silent_since_timestamp_seconds";
        let help =
            "Unix time since which the Kubernetes API has been unreachable; 0 if it is reachable or not used";
        ConstGauge::new(self.unreachable_since()).encode(out.encode_descriptor(
            name,
            help,
            None,
            MetricType::Gauge,
        )?)
    }
}

/// Registers the metric. Nodes that do not use the API export it too, so that one alert works everywhere.
pub fn register(kubernetes: Option<&Kubernetes>, registry: &mut Registry) {
    let answers = kubernetes.map(|kubernetes| kubernetes.api.reachability().clone()).unwrap_or_default();
    registry.register_collector(Box::new(answers));
}
