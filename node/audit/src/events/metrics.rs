//! Event delivery metrics, by sink.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = [(&'static str, String); 1];

#[derive(Default)]
pub(super) struct Metrics {
    sent: Family<Labels, Counter>,
    failures: Family<Labels, Counter>,
    gaps: Family<Labels, Counter>,
    waiting: Family<Labels, Gauge>,
}

/// The metrics of one sink.
pub(super) struct SinkMetrics {
    pub sent: Counter,
    pub failures: Counter,
    pub gaps: Counter,
    pub waiting: Gauge,
}

impl Metrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("trow_events_sent", "Events delivered to a sink", self.sent.clone());
        registry.register("trow_events_failures", "Failed event delivery attempts", self.failures.clone());
        let help = "Events dropped after retries, and gaps in the change records";
        registry.register("trow_events_gaps", help, self.gaps.clone());
        let help =
            "Timestamp of the oldest undelivered event; 0 if there is none or this node is not the leader";
        registry.register("trow_events_waiting_since_timestamp_seconds", help, self.waiting.clone());
    }

    pub(super) fn for_sink(&self, receiver: &str) -> SinkMetrics {
        let labels = [("receiver", receiver.to_owned())];
        let counter = |family: &Family<Labels, Counter>| family.get_or_create(&labels).clone();
        let (sent, failures, gaps) = (counter(&self.sent), counter(&self.failures), counter(&self.gaps));
        SinkMetrics { sent, failures, gaps, waiting: self.waiting.get_or_create(&labels).clone() }
    }
}
