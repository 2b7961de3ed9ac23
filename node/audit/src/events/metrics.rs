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
    set_aside: Family<Labels, Gauge>,
}

/// The metrics of one sink.
pub(super) struct SinkMetrics {
    pub sent: Counter,
    pub failures: Counter,
    pub gaps: Counter,
    pub waiting: Gauge,
    pub set_aside: Gauge,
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
        let help = "Rejected events that are retried out of order; 0 if this node is not the leader";
        registry.register("trow_events_set_aside", help, self.set_aside.clone());
    }

    pub(super) fn for_sink(&self, receiver: &str) -> SinkMetrics {
        let labels = [("receiver", receiver.to_owned())];
        let counter = |family: &Family<Labels, Counter>| family.get_or_create(&labels).clone();
        let (sent, failures, gaps) = (counter(&self.sent), counter(&self.failures), counter(&self.gaps));
        let gauge = |family: &Family<Labels, Gauge>| family.get_or_create(&labels).clone();
        SinkMetrics { sent, failures, gaps, waiting: gauge(&self.waiting), set_aside: gauge(&self.set_aside) }
    }
}
