//! Whether the Kubernetes API serves this node, for a metric and the cluster status.
//!
//! For the metric, an error response counts as reachable. Nodes poll every few seconds, which bounds its precision.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use time::OffsetDateTime;

use super::api::is_failure;
use super::{ApiError, Kubernetes};

/// The outcome of the latest requests. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reachability(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The time of the first request without a response, or `None` if the last request got one.
    unreachable_since: Option<OffsetDateTime>,
    failure: Option<ApiError>,
}

impl Reachability {
    /// Records the request sent at `asked`, and its error.
    pub(crate) fn record(&self, asked: OffsetDateTime, error: Option<&ApiError>) {
        let mut state = self.0.lock();
        *state = match error {
            Some(ApiError::Unreachable(_)) => {
                State { unreachable_since: state.unreachable_since.or(Some(asked)), failure: error.cloned() }
            }
            Some(ApiError::Rejected { code, .. }) if is_failure(*code) => {
                State { unreachable_since: None, failure: error.cloned() }
            }
            _ => State::default(),
        };
    }

    pub(crate) fn unreachable_since(&self) -> i64 {
        self.0.lock().unreachable_since.map_or(0, OffsetDateTime::unix_timestamp)
    }
}

impl Kubernetes {
    /// Returns the error if the last request to the API received no response, a 401 or a server error.
    pub fn api_failure(&self) -> Option<ApiError> {
        self.api.reachability().0.lock().failure.clone()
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
