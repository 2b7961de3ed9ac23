//! Cluster status, membership and upgrades.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::cluster::PartitionPlacement;
use crate::types::status::{
    BlobLocation, ClusterStatus, FinishUpgradeResponse, HealthResponse, MemberChange, WebhookCaBundle,
};

/// Returns the cluster status.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GetStatus {
    /// Accept a cached response that is up to 2 seconds old.
    #[serde(default)]
    pub shared: bool,
}
endpoint!(GetStatus: GET "status", Access::VIEW, Empty => Json<ClusterStatus>);

/// Returns the partitions that each node stores.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetPartitions {}
endpoint!(GetPartitions: GET "partitions", Access::VIEW, Empty => Json<PartitionPlacement>);

/// Reports whether the cluster is healthy or settled, or why not.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CheckHealth {
    /// The condition to check.
    #[serde(rename = "for")]
    pub condition: HealthCondition,
    /// Ignore pushes after this log index. When polling, pass the `since` value of the first response.
    pub since: Option<u64>,
}
endpoint!(CheckHealth: GET "health", Access::VIEW, Empty => Json<HealthResponse>);

/// Drains a member.
///
/// The member leaves the cluster once its replicas have moved to other nodes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DrainMember {
    /// The name or ID of the member.
    pub node: String,
}
endpoint!(DrainMember: POST "members/{node}/drain", Access::ADMIN, Empty => Json<MemberChange>);

/// Removes a member.
///
/// A running member is drained, and leaves once its replicas have moved. Any other is removed immediately. If it has the
/// last replica of a blob, a 409 response lists the images that would be lost.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RemoveMember {
    /// The name or ID of the member.
    pub node: String,
    /// Remove the member immediately, even if images are lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}
endpoint!(RemoveMember: DELETE "members/{node}", Access::ADMIN, Empty => Json<MemberChange>);

/// Locates the replicas of a blob.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LocateBlob {
    /// The digest of the blob.
    pub digest: String,
}
endpoint!(LocateBlob: GET "blobs/{digest}", Access::VIEW, Empty => Json<BlobLocation>);

/// Raises the feature level immediately.
///
/// A 409 response lists the members that must be upgraded first.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct FinishUpgrade {}
endpoint!(FinishUpgrade: POST "upgrade/finish", Access::ADMIN, Empty => Json<FinishUpgradeResponse>);

/// Returns the admission webhook's CA.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetWebhookCa {}
endpoint!(GetWebhookCa: GET "webhook/ca", Access::VIEW, Empty => Json<WebhookCaBundle>);

/// Replaces the admission webhook's CA.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ReplaceWebhookCa {}
endpoint!(ReplaceWebhookCa: POST "webhook/ca", Access::ADMIN, Empty => Json<WebhookCaBundle>);

/// Returns the OpenAPI document of this API.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetOpenApi {}
endpoint!(GetOpenApi: GET "openapi.json", Access::Authenticated, Empty => Json<serde_json::Value>);

/// A condition of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum HealthCondition {
    /// The cluster has a quorum, and every node is up and caught up.
    Healthy,
    /// The cluster is healthy, and all blobs are replicated and rebalanced.
    Settled,
}
