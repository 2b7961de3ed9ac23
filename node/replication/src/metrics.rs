//! The metrics `trow_replication_…`. Only the leader reports the rules, so that an alert fires once.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use trow_api_admin::types::replication::{Phase, RuleStatus};
use trow_raft_consensus::Metadata;

use crate::context::Context;

const RESULTS: [&str; 3] = ["served", "not_found", "failed"];

/// Counts this node's pulls of content that a migration has not copied.
#[derive(Default)]
pub(crate) struct RelayCounters(Family<[(&'static str, &'static str); 1], Counter>);

impl RelayCounters {
    pub(crate) fn count<T, E>(&self, result: &Result<Option<T>, E>) {
        let result = match result {
            Ok(Some(_)) => RESULTS[0],
            Ok(None) => RESULTS[1],
            Err(_) => RESULTS[2],
        };
        self.0.get_or_create(&[("result", result)]).inc();
    }
}

pub(crate) fn register(cx: &Context, registry: &mut Registry) {
    for result in RESULTS {
        drop(cx.relayed.0.get_or_create(&[("result", result)]));
    }
    let help = "Requests for manifests and blobs that a migration has not copied, by result";
    registry.register("trow_replication_relayed", help, cx.relayed.0.clone());
    registry.register_collector(Box::new(RuleMetrics(cx.metadata.clone())));
}

struct RuleMetrics(Metadata);

impl std::fmt::Debug for RuleMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RuleMetrics")
    }
}

type Metric = (&'static str, &'static str, fn(&RuleStatus) -> u64);

const GAUGES: [Metric; 3] = [
    ("trow_replication_lag_seconds", "Time since the start of the last complete pass", |rule| {
        rule.lag_ms / 1000
    }),
    ("trow_replication_max_lag_seconds", "The rule's max_lag", |rule| rule.max_lag_ms / 1000),
    ("trow_replication_rule_held", "1 if the rule waits for approval", |rule| {
        (rule.phase == Phase::Held).into()
    }),
];
const COUNTERS: [Metric; 2] = [
    ("trow_replication_bytes", "Blob bytes that the rule has downloaded or uploaded", |rule| {
        rule.copied_bytes
    }),
    ("trow_replication_conflicts", "Tags that were changed on both sides", |rule| rule.conflicts),
];

impl Collector for RuleMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> std::fmt::Result {
        let is_leader = self.0.leadership().leader == Some(self.0.id());
        let status = is_leader.then(|| crate::status::status(&self.0.local(), None, 0).ok()).flatten();
        let mut rules = status.unwrap_or_default().rules;
        rules.retain(|rule| rule.phase != Phase::Finished);
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for rule in &rules {
                ConstGauge::new(value(rule))
                    .encode(family.encode_family(&[("rule", rule.name.as_str())])?)?;
            }
        }
        for (name, help, value) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for rule in &rules {
                ConstCounter::new(value(rule))
                    .encode(family.encode_family(&[("rule", rule.name.as_str())])?)?;
            }
        }
        let help = "Tags, manifests and repository listings in the rule's queue";
        let mut family =
            encoder.encode_descriptor("trow_replication_queue", help, None, MetricType::Gauge)?;
        for rule in &rules {
            for (state, count) in [("waiting", rule.waiting), ("failed", rule.failed)] {
                ConstGauge::new(count)
                    .encode(family.encode_family(&[("rule", rule.name.as_str()), ("state", state)])?)?;
            }
        }
        Ok(())
    }
}
