//! The time since which the Kubernetes API has been unreachable, for a metric and the cluster status.
//!
//! An error response counts as reachable. Nodes poll every few seconds, which bounds the metric's precision.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use time::OffsetDateTime;

use super::Kubernetes;

/// The time of the first request without a response and the last cause, or `None` if the last request got one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reachability(Arc<Mutex<Option<(OffsetDateTime, String)>>>);

impl Reachability {
    /// Records the request sent at `asked`, with the cause if it received no response.
    pub(crate) fn record(&self, asked: OffsetDateTime, failure: Option<&String>) {
        let mut state = self.0.lock();
        *state = failure.map(|why| (state.as_ref().map_or(asked, |(since, _)| *since), why.clone()));
    }

    pub(crate) fn unreachable_since(&self) -> i64 {
        self.0.lock().as_ref().map_or(0, |(since, _)| since.unix_timestamp())
    }
}

impl Kubernetes {
    /// Returns the cause if the last request to the API received no response.
    pub fn unreachable_cause(&self) -> Option<String> {
        self.api.reachability().0.lock().as_ref().map(|(_, why)| why.clone())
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
