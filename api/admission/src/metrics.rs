//! Admission metrics: decisions by result and rule, and review latency.
//!
//! No label value comes from a review. Rules are identified by their index in the policy, up to a limit.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use trow_api_policy::image_policy::{DecidedBy, Fact};

/// A node's admission metrics. Cheap to clone; clones share the same series.
#[derive(Clone)]
pub struct AdmissionMetrics {
    decisions: Family<DecisionLabels, Counter>,
    searches: Family<[(&'static str, &'static str); 1], Counter>,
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

/// The values of the `verdict` label.
pub(super) const VERDICTS: [&str; 4] = ["allow", "deny", "warn", "audit"];
/// The values of the `webhook` label.
pub(super) const WEBHOOKS: [&str; 2] = ["validate", "mutate"];

impl AdmissionMetrics {
    /// Registers the metrics of reviews and signature verifications. `registry` must have no prefix.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = AdmissionMetrics {
            decisions: Family::default(),
            searches: Family::default(),
            // Buckets double from 250 µs to about 8 s, because API servers time out after 10 s.
            seconds: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.00025, 2.0, 16))),
        };
        // Initialize these series so that they are exported as 0 from startup.
        let early = VERDICTS
            .map(|verdict| (verdict, DecidedBy::Default))
            .into_iter()
            .chain([("allow", DecidedBy::NotSet)]);
        for (verdict, rule) in early {
            drop(metrics.decisions.get_or_create(&DecisionLabels { verdict, rule: rule_label(&rule) }));
        }
        for webhook in WEBHOOKS {
            drop(metrics.seconds.get_or_create(&ReviewLabels { webhook }));
        }
        for result in ["signed", "unsigned", "unknown"] {
            drop(metrics.searches.get_or_create(&[("result", result)]));
        }
        let help = "Searches for an image's signature or attestation, by result";
        registry.register("trow_signature_verifications", help, metrics.searches.clone());
        let help = "Admission decisions, by result and type of policy rule";
        registry.register("trow_admission_decisions", help, metrics.decisions.clone());
        let help = "Admission review latency";
        registry.register("trow_admission_review_seconds", help, metrics.seconds.clone());
        metrics
    }

    pub(super) fn record_decision(&self, verdict: &'static str, rule: String) {
        self.decisions.get_or_create(&DecisionLabels { verdict, rule }).inc();
    }

    pub(super) fn record_search(&self, signers: &Fact<Vec<String>>) {
        let result = match signers {
            Fact::Known(names) if names.is_empty() => "unsigned",
            Fact::Known(_) => "signed",
            Fact::Unknown(_) | Fact::NotChecked => "unknown",
        };
        self.searches.get_or_create(&[("result", result)]).inc();
    }

    pub(super) fn record_review(&self, webhook: &'static str, took: Duration) {
        self.seconds.get_or_create(&ReviewLabels { webhook }).observe(took.as_secs_f64());
    }
}

/// Rules from this index onwards share one label value, which bounds the cardinality for large policies.
const RULE_LABELS_MAX: usize = 1000;

/// Returns the label value for a rule, such as `allow[3]`, `default` or `forbidTags`.
pub(super) fn rule_label(rule: &DecidedBy) -> String {
    match rule {
        DecidedBy::Allow(listed) | DecidedBy::Deny(listed) if listed.index < RULE_LABELS_MAX => {
            format!("{}[{}]", listed.list, listed.index)
        }
        DecidedBy::Allow(listed) | DecidedBy::Deny(listed) => format!("{}[{RULE_LABELS_MAX}+]", listed.list),
        other => other.kind().to_owned(),
    }
}
