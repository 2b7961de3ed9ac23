//! The findings and warnings in the cluster status, with their recommended actions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::open_enum::open_enum;

/// The kind of finding for a disk with little free space.
pub const LOW_DISK_SPACE: &str = "low_disk_space";
/// The kind of finding for a disk with few free inodes.
pub const LOW_INODES: &str = "low_inodes";
/// The kind of warning for single sign-on users who have credentials, but no refresh token.
pub const SSO_USERS_UNCHECKED: &str = "sso_users_unchecked";
/// The kind of the warning about robot account secrets whose recipients cannot be rechecked.
pub const ROBOT_SECRETS_UNCHECKED: &str = "robot_secrets_unchecked";
/// The kind of warning for a replication rule that waits for approval.
pub const REPLICATION_HELD: &str = "replication_held";
/// The kind of warning for a policy that the cluster cannot apply as written.
pub const POLICY_UNENFORCEABLE: &str = "policy_unenforceable";

open_enum! {
    /// The severity of a finding, in ascending order.
    #[derive(Default, PartialOrd, Ord)]
    pub enum Severity {
        /// There is no finding.
        #[default]
        Healthy = "healthy",
        /// Something needs attention, but the cluster's health is not affected.
        Warning = "warning",
        /// There are fewer nodes than the replication factor.
        TooFew = "too few nodes",
        /// A node is checking for missing replicas.
        Counting = "counting",
        /// The membership is changing, or a restore is running.
        Changing = "changing",
        /// Replicas are being created or moved.
        Repairing = "repairing",
        /// A node is unreachable or has a problem.
        Degraded = "degraded",
        /// A blob has no intact replica.
        DataLost = "data lost",
        /// Too few voters are reachable.
        NoQuorum = "no quorum",
        /// The node has not joined a cluster yet.
        NoCluster = "not born",
    }
}

/// The result of a health check, or a warning.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StatusFinding")]
pub struct Finding {
    /// A stable name for programs, such as `low_disk_space`. Later versions may add names.
    pub kind: String,
    /// `warning` for a warning. Otherwise, one of the values of `verdict.severity`.
    #[schemars(with = "String")]
    pub severity: Severity,
    /// The description.
    pub text: String,
    /// The first recommended action. Null if the action of another finding covers this one.
    pub action: Option<RecommendedAction>,
}

impl Finding {
    /// Creates a warning. `text` and `action` are lower-case phrases without a final period.
    pub fn warning(kind: &str, text: impl Into<String>, action: impl Into<String>) -> Finding {
        Finding {
            kind: kind.to_owned(),
            severity: Severity::Warning,
            text: text.into(),
            action: Some(RecommendedAction::new(action)),
        }
    }

    /// Formats the description and the action as one phrase.
    pub fn with_action(&self) -> String {
        match &self.action {
            Some(action) => format!("{}: {}", self.text, action.text),
            None => self.text.clone(),
        }
    }
}

/// A recommended action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecommendedAction {
    /// The description, with commands in backticks.
    pub text: String,
    /// The first command in the description, if any.
    pub command: Option<String>,
    /// Whether the advice is only to wait, because the cluster resolves the finding automatically.
    #[serde(default)]
    pub automatic: bool,
}

impl RecommendedAction {
    /// Creates an action. Its command is the first `trow` or `kubectl` command in backticks, because the
    /// advice for a member's problem arrives from that member as text.
    pub fn new(text: impl Into<String>) -> RecommendedAction {
        let text = text.into();
        let mut quoted = text.split('`').skip(1).step_by(2);
        let command = quoted.find(|code| code.starts_with("trow ") || code.starts_with("kubectl "));
        RecommendedAction { command: command.map(str::to_owned), text, automatic: false }
    }

    /// Creates the advice to wait.
    pub fn automatic(text: impl Into<String>) -> RecommendedAction {
        RecommendedAction { automatic: true, ..RecommendedAction::new(text) }
    }
}
