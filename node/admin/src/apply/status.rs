//! The outcome of applying the chart's declaration, as warnings and metrics on every node.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use serde::{Deserialize, Serialize};
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::records::{Record, UnknownFields};
use trow_api_policy::declaration::PolicyName;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordClass, RecordKind, RecordName};

use super::manual::overridden_digest;

/// What the leader last found. The key is empty, and the default is not stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeclarationStatus {
    /// Whether the values declare anything. It makes the record exist once the leader has tried to apply them.
    pub(crate) is_declared: bool,
    /// Why the declaration is not applied.
    pub(super) error: Option<String>,
    /// What is declared but has no effect.
    pub(super) skipped: Vec<String>,
    /// The digest of each declared policy, even if it is not applied. Empty if the declaration is unreadable or invalid.
    pub(super) policies: BTreeMap<String, Digest>,
    #[serde(flatten)]
    pub(super) unknown: UnknownFields,
}

impl Record for DeclarationStatus {
    const KIND: RecordKind =
        RecordKind { name: RecordName::DeclarationStatus, class: RecordClass::ClusterLocal, limit: 1 };
}

impl DeclarationStatus {
    pub(crate) fn read(view: &View) -> Result<DeclarationStatus, StateError> {
        Ok(DeclarationStatus::get(view, "")?.unwrap_or_default().value)
    }
}

/// Reports where the cluster differs from the chart's declaration.
pub struct DeclarationHealth(pub Metadata);

/// Returns the policies that differ from their declaration because of an override.
fn overridden(view: &View) -> Result<Vec<PolicyName>, StateError> {
    let mut names = Vec::new();
    for name in PolicyName::ALL {
        names.extend(overridden_digest(view, name)?.map(|_| name));
    }
    Ok(names)
}

impl WarningSource for DeclarationHealth {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let status = DeclarationStatus::read(view)?;
        let failed = status.error.map(|why| {
            let text = format!("the chart's `policies` and `robots` are not applied: {why}");
            Finding::warning("declaration_failed", text, "fix the cause; the leader retries automatically")
        });
        let overridden = overridden(view)?.into_iter().map(|name| {
            let text = format!("the {name} policy is overridden, and differs from the chart's values");
            Finding::warning("policy_overridden", text, format!("put the change into `policies.{name}`"))
        });
        let skipped = status.skipped.into_iter();
        let skipped =
            skipped.map(|text| Finding::warning("declaration_skipped", text, "update the chart's values"));
        Ok(failed.into_iter().chain(overridden).chain(skipped).collect())
    }
}

impl fmt::Debug for DeclarationHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeclarationHealth")
    }
}

impl Collector for DeclarationHealth {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let view = self.0.local();
        // An unreadable metadata store terminates the process elsewhere.
        let (Ok(status), Ok(overridden)) = (DeclarationStatus::read(&view), overridden(&view)) else {
            return Ok(());
        };
        let gauges = [
            (
                "trow_declaration_failed",
                "Whether the chart's policies and robots cannot be applied",
                usize::from(status.error.is_some()),
            ),
            (
                "trow_declaration_overridden_policies",
                "Declared policies that the admin token has overridden",
                overridden.len(),
            ),
        ];
        gauges.into_iter().try_for_each(|(name, help, value)| {
            ConstGauge::new(value as i64).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)
        })
    }
}
