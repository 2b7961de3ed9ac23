//! Metrics of admission: decisions by verdict and rule, and the time that reviews take.
//!
//! No label has a value that comes from a review. Rules are named by their place in the policy, up to a limit.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use trow_api_policy::image_policy::DecidedBy;

/// The metrics of one node. Cheap to clone; clones count together.
#[derive(Clone)]
pub struct AdmissionMetrics {
    decisions: Family<DecisionLabels, Counter>,
    seconds: Family<ReviewLabels, Histogram, fn() -> Histogram>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DecisionLabels {
    verdict: &'static str,
    rule: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReviewLabels {
    webhook: &'static str,
}

/// The verdicts on an image.
pub(super) const VERDICTS: [&str; 4] = ["allow", "deny", "warn", "audit"];
/// The webhooks.
pub(super) const WEBHOOKS: [&str; 2] = ["validate", "mutate"];

impl AdmissionMetrics {
    /// Registers `trow_admission_decisions_total` and `trow_admission_review_seconds`. `registry` must have no prefix.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = AdmissionMetrics {
            decisions: Family::default(),
            // 250 µs to about 8 s, doubling: API servers wait 10 s.
            seconds: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.00025, 2.0, 16))),
        };
        // These series exist from the start with value 0.
        let early = VERDICTS
            .map(|verdict| (verdict, DecidedBy::Default))
            .into_iter()
            .chain([("allow", DecidedBy::NotSet)]);
        for (verdict, rule) in early {
            drop(metrics.decisions.get_or_create(&DecisionLabels { verdict, rule: label(&rule) }));
        }
        for webhook in WEBHOOKS {
            drop(metrics.seconds.get_or_create(&ReviewLabels { webhook }));
        }
        let help = "Admission decisions, by result and type of policy rule";
        registry.register("trow_admission_decisions", help, metrics.decisions.clone());
        let help = "Admission review latency";
        registry.register("trow_admission_review_seconds", help, metrics.seconds.clone());
        metrics
    }

    pub(super) fn decided(&self, verdict: &'static str, rule: String) {
        self.decisions.get_or_create(&DecisionLabels { verdict, rule }).inc();
    }

    pub(super) fn reviewed(&self, webhook: &'static str, took: Duration) {
        self.seconds.get_or_create(&ReviewLabels { webhook }).observe(took.as_secs_f64());
    }
}

/// Rules from this position on share one label, so that a large policy does not create too many series.
const PLACES: usize = 1000;

/// A rule as a label: `allow[3]`, `default`, `forbidTags`.
pub(super) fn label(rule: &DecidedBy) -> String {
    match rule {
        DecidedBy::Allow(listed) | DecidedBy::Deny(listed) if listed.index < PLACES => {
            format!("{}[{}]", listed.list, listed.index)
        }
        DecidedBy::Allow(listed) | DecidedBy::Deny(listed) => format!("{}[{PLACES}+]", listed.list),
        other => other.kind().to_owned(),
    }
}
