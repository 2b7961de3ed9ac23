//! Expiry metrics for robot account secrets.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use trow_api_oci::auth::expiry::EXPIRY_WARNING_PERIOD;
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::records::Record as _;
use trow_api_policy::access::ROBOT_PREFIX;
use trow_raft_consensus::Metadata;
use trow_raft_types::clock;

/// The number of scoped accounts that have a series.
const NAMED_MAX: usize = 100;

/// Collects secret expiry times at each scrape. Omits secrets that never expire or are disabled.
pub struct RobotMetrics(pub Metadata);

impl std::fmt::Debug for RobotMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RobotMetrics")
    }
}

impl Collector for RobotMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> std::fmt::Result {
        let help = "Unix time when the newest secret of a robot account expires";
        let mut family = encoder.encode_descriptor(
            "trow_robot_expiry_timestamp_seconds",
            help,
            None,
            MetricType::Gauge,
        )?;
        for (name, row) in self.0.local().robots().unwrap_or_default() {
            let Some(end) = row.robot.secret.expires_at.filter(|_| !row.robot.secret.is_disabled()) else {
                continue;
            };
            let labels = [("robot", format!("{ROBOT_PREFIX}{name}"))];
            ConstGauge::new((end / 1000) as i64).encode(family.encode_family(&labels)?)?;
        }
        self.encode_scoped(&mut encoder)
    }
}

impl RobotMetrics {
    /// Teams choose the names of scoped accounts, so only those that expire soonest are named.
    fn encode_scoped(&self, encoder: &mut DescriptorEncoder) -> std::fmt::Result {
        let (now, soon) = (clock::now(), EXPIRY_WARNING_PERIOD.as_millis() as u64);
        let mut counts = [("valid", 0), ("expiring", 0), ("expired", 0)];
        let mut expiring = Vec::new();
        // An unreadable metadata store terminates the process elsewhere.
        let _ = ScopedRobot::scan(&self.0.local(), |name, account| {
            let left = account.value.secret.expires_at.saturating_sub(now);
            // A short-lived secret is meant to expire.
            if (1..=soon).contains(&left) && account.value.secret_lifetime > soon {
                expiring.push((account.value.secret.expires_at, format!("{ROBOT_PREFIX}{name}")));
            }
            counts[usize::from(left <= soon) + usize::from(left == 0)].1 += 1_i64;
        });
        expiring.sort();
        let help = "Unix time when the secret of a scoped robot account expires, if that is within 14 days";
        let mut family = encoder.encode_descriptor(
            "trow_scoped_robot_expiry_timestamp_seconds",
            help,
            None,
            MetricType::Gauge,
        )?;
        for (end, name) in expiring.into_iter().take(NAMED_MAX) {
            ConstGauge::new((end / 1000) as i64).encode(family.encode_family(&[("robot", name)])?)?;
        }
        let help = "Scoped robot accounts by the state of their newest secret";
        let mut family = encoder.encode_descriptor("trow_scoped_robots", help, None, MetricType::Gauge)?;
        counts.iter().try_for_each(|(state, count)| {
            ConstGauge::new(*count).encode(family.encode_family(&[("state", *state)])?)
        })
    }
}
