//! Metrics of events, for each receiver.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = [(&'static str, String); 1];

/// The metrics of one node.
#[derive(Default)]
pub(super) struct Meter {
    sent: Family<Labels, Counter>,
    failures: Family<Labels, Counter>,
    gaps: Family<Labels, Counter>,
    waiting: Family<Labels, Gauge>,
}

/// Those of one receiver.
pub(super) struct ReceiverMeter {
    pub sent: Counter,
    pub failures: Counter,
    pub gaps: Counter,
    pub waiting: Gauge,
}

impl Meter {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("trow_events_sent", "Events that a receiver has taken", self.sent.clone());
        registry.register(
            "trow_events_failures",
            "Attempts to send an event that failed",
            self.failures.clone(),
        );
        let help = "Events that were given up, and stretches of changes that no node has";
        registry.register("trow_events_gaps", help, self.gaps.clone());
        let help = "The time of the event that a receiver has not taken yet; 0 if there is none, or this node does not lead";
        registry.register("trow_events_waiting_since_timestamp_seconds", help, self.waiting.clone());
    }

    pub(super) fn of(&self, receiver: &str) -> ReceiverMeter {
        let labels = [("receiver", receiver.to_owned())];
        let counter = |family: &Family<Labels, Counter>| family.get_or_create(&labels).clone();
        let (sent, failures, gaps) = (counter(&self.sent), counter(&self.failures), counter(&self.gaps));
        ReceiverMeter { sent, failures, gaps, waiting: self.waiting.get_or_create(&labels).clone() }
    }
}
