//! The replication policy and its rules.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, JsonLines, Yaml, endpoint};
use crate::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};
use crate::types::replication::{ReplicationStatus, RunRequest, RunResponse, VerifyEvent};
use crate::types::secondary::Losses;

/// Returns the replication policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GetReplicationPolicy {
    /// Return this revision instead of the current one.
    pub revision: Option<u64>,
}
endpoint!(GetReplicationPolicy: GET "replication", Access::ADMIN, Empty => Json<PolicyResponse>);

/// Lists the revisions of the replication policy.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetReplicationHistory {}
endpoint!(GetReplicationHistory: GET "replication/history", Access::ADMIN, Empty => Json<PolicyHistory>);

/// Sets the replication policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetReplicationPolicy {
    /// Fail with 409 unless this is the current revision. 0 means that no policy is set.
    pub revision: Option<u64>,
    /// Replace a policy that the chart declares, until its declaration changes. Requires the admin token.
    #[serde(default, rename = "override", skip_serializing_if = "std::ops::Not::not")]
    pub is_override: bool,
}
endpoint!(SetReplicationPolicy: PUT "replication", Access::ADMIN, Yaml => Json<SetPolicyResponse>);

/// Checks a replication policy without setting it.
///
/// The errors and warnings are those of `PUT replication`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckReplicationPolicy {}
endpoint!(CheckReplicationPolicy: POST "replication/check", Access::ADMIN, Yaml => Json<PolicyCheck>);

/// Returns the progress and failures of the replication rules.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetReplicationStatus {
    /// Return only this rule, with up to 1,000 failures instead of 10.
    pub rule: Option<String>,
}
endpoint!(GetReplicationStatus: GET "replication/status", Access::VIEW, Empty => Json<ReplicationStatus>);

/// Starts a pass, or queues the named repositories and images.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RunRule {
    /// The name of the rule.
    pub rule: String,
}
endpoint!(RunRule: POST "replication/rules/{rule}/run", Access::ADMIN, Json<RunRequest> => Json<RunResponse>);

/// Compares a rule's source with this registry.
///
/// Nothing is changed. If the body is not empty, the rule is taken from the policy in it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyRule {
    /// The name of the rule.
    pub rule: String,
}
endpoint!(VerifyRule: POST "replication/rules/{rule}/verify", Access::ADMIN, Yaml => JsonLines<VerifyEvent>);

/// Lists what a `secondary` rule would delete or overwrite, because only this site has it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListLosses {
    /// The name of the rule.
    pub rule: String,
}
endpoint!(ListLosses: GET "replication/rules/{rule}/losses", Access::ADMIN, Empty => Json<Losses>);

/// Releases a held rule, or lets the source override one image.
///
/// For a `secondary` rule, this fails with 409 if this site has anything that the primary lacks, unless `discard` is
/// set.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveRule {
    /// The name of the rule.
    pub rule: String,
    /// The image, as `REPO:TAG` or `REPO@DIGEST`.
    pub image: Option<String>,
    /// The `id` of the list of losses to accept. The request fails with 409 if that list has changed.
    pub discard: Option<String>,
}
endpoint!(ApproveRule: POST "replication/rules/{rule}/approve", Access::ADMIN, Empty => Json<()>);

/// Gives up on a repository or a failed image that was deleted at the source.
///
/// The copies are kept. Fails with 409 if the source still lists the repository's tags, or the image has not failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissItem {
    /// The name of the rule.
    pub rule: String,
    /// `REPO`, `REPO:TAG` or `REPO@DIGEST`.
    pub name: String,
}
endpoint!(DismissItem: POST "replication/rules/{rule}/dismiss", Access::ADMIN, Empty => Json<()>);

/// Marks a rule as finished, without verifying it.
///
/// This promotes a secondary. With `revision`, it first checks that the primary is read-only, and that both sites have
/// the same images and accounts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishRule {
    /// The name of the rule.
    pub rule: String,
    /// Fail with 409 unless this is the current revision of the policy.
    pub revision: Option<u64>,
}
endpoint!(FinishRule: POST "replication/rules/{rule}/finish", Access::ADMIN, Empty => Json<()>);
