//! The status warning about the overrides of declared policies that a restore has dropped.

use serde::{Deserialize, Serialize};
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::records::{Record, Stored, UnknownFields};
use trow_api_policy::declaration::PolicyName;
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordClass, RecordKind, RecordName, clock};

use crate::apply::has_replaced_placeholder;

/// How long the warning lasts unless the policy is changed, in milliseconds.
const NOTICE: u64 = 7 * 24 * 3_600_000;

/// The policies that a restore did not take from the backup. The key is empty.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReplacedPolicies {
    /// The policies that were overridden in the backup, and that this cluster declares differently.
    overrides: Vec<String>,
    /// The time of the restore, in Unix milliseconds.
    at: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for ReplacedPolicies {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ReplacedPolicies, class: RecordClass::ClusterLocal, limit: 1 };
}

impl ReplacedPolicies {
    pub(super) fn now(overrides: Vec<String>) -> ReplacedPolicies {
        ReplacedPolicies { overrides, at: clock::now(), ..ReplacedPolicies::default() }
    }
}

/// Warns about each such policy that has not been changed since.
pub struct ReplacedPolicyWarnings;

impl WarningSource for ReplacedPolicyWarnings {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let Stored { revision, value } = ReplacedPolicies::get(view, "")?.unwrap_or_default();
        let (mut warnings, is_recent) = (Vec::new(), clock::now().saturating_sub(value.at) < NOTICE);
        for policy in PolicyName::ALL {
            let (name, command) = (policy.as_str(), policy.command());
            let is_unchanged = policy.current(view)?.is_none_or(|row| row.revision <= revision)
                || has_replaced_placeholder(view, policy)?;
            if is_recent && is_unchanged && value.overrides.iter().any(|dropped| dropped == name) {
                let text = format!(
                    "the backup had an override of the {name} policy, and the restore kept this cluster's policy instead"
                );
                let action =
                    format!("check `trow {command} history`, and repeat the override if you still need it");
                warnings.push(Finding::warning("policy_replaced", text, action));
            }
        }
        Ok(warnings)
    }
}
