//! Cooldowns under the image policy's `minimumReleaseAge`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::cooldown::{ApprovalRequest, ApprovalResponse, CooldownList};

/// Lists the upstream images that are in cooldown, and the approvals.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListCooldowns {}
endpoint!(ListCooldowns: GET "cooldown", Access::VIEW, Empty => Json<CooldownList>);

/// Exempts a digest from its cooldown.
///
/// Responds once every reachable node has applied the approval.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveImage {
    /// An upstream repository with a digest, such as `docker.io/library/nginx@sha256:…`.
    pub image: String,
}
endpoint!(ApproveImage: PUT "cooldown/approvals", Access::ADMIN, Json<ApprovalRequest> => Json<ApprovalResponse>);

/// Revokes an approval.
///
/// Namespaces and tags that use the digest no longer keep it, so it needs the minimum release age again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeApproval {
    /// An upstream repository with a digest.
    pub image: String,
}
endpoint!(RevokeApproval: DELETE "cooldown/approvals", Access::ADMIN, Empty => Json<ApprovalResponse>);
