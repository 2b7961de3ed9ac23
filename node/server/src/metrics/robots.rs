//! Expiry metrics for robot account secrets.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use trow_api_policy::access::ROBOT_PREFIX;
use trow_raft_consensus::Metadata;

/// Collects secret expiry times at each scrape. Omits secrets that never expire.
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
            let Some(end) = row.robot.secret.expires_at else { continue };
            let labels = [("robot", format!("{ROBOT_PREFIX}{name}"))];
            ConstGauge::new((end / 1000) as i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
