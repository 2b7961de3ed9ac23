//! The image policy and the retention policy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::RepoName;

use crate::endpoint::{Access, Empty, Json, Yaml, endpoint};
use crate::types::images::RetentionPlan;
use crate::types::policy::{
    ExplainRequest, ExplainResponse, PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse,
};

/// Returns the image policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GetImagePolicy {
    /// Return this revision instead of the current one.
    pub revision: Option<u64>,
}
endpoint!(GetImagePolicy: GET "policy", Access::VIEW, Empty => Json<PolicyResponse>);

/// Lists the revisions of the image policy.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetImagePolicyHistory {}
endpoint!(GetImagePolicyHistory: GET "policy/history", Access::VIEW, Empty => Json<PolicyHistory>);

/// Sets the image policy.
///
/// Fails with 409 if an `ImagePolicy` resource manages the policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetImagePolicy {
    /// Fail with 409 unless this is the current revision. 0 means that no policy is set.
    pub revision: Option<u64>,
    /// Replace a policy that the chart declares, until its declaration changes. Requires the admin token.
    #[serde(default, rename = "override", skip_serializing_if = "std::ops::Not::not")]
    pub is_override: bool,
}
endpoint!(SetImagePolicy: PUT "policy", Access::ADMIN, Yaml => Json<SetPolicyResponse>);

/// Checks an image policy without setting it.
///
/// The errors and warnings are those of `PUT policy`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckImagePolicy {}
endpoint!(CheckImagePolicy: POST "policy/check", Access::VIEW, Yaml => Json<PolicyCheck>);

/// Evaluates images against the image policy.
///
/// A request can have up to 1,000 images, or 64 without the `view` permission.
/// The fields `document` and `seen` require `view`.
/// All lookups share a 10-second timeout.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExplainImages {
    /// Also return the age and the keyless signers of each image that the caller may pull, if its rule concerns them.
    pub details: Option<bool>,
}
endpoint!(ExplainImages: POST "policy/explain", Access::Authenticated, Json<ExplainRequest> => Json<ExplainResponse>);

/// Returns the retention policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GetRetentionPolicy {
    /// Return this revision instead of the current one.
    pub revision: Option<u64>,
}
endpoint!(GetRetentionPolicy: GET "retention", Access::VIEW, Empty => Json<PolicyResponse>);

/// Lists the revisions of the retention policy.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetRetentionHistory {}
endpoint!(GetRetentionHistory: GET "retention/history", Access::VIEW, Empty => Json<PolicyHistory>);

/// Sets the retention policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRetentionPolicy {
    /// Fail with 409 unless this is the current revision. 0 means that no policy is set.
    pub revision: Option<u64>,
    /// Replace a policy that the chart declares, until its declaration changes. Requires the admin token.
    #[serde(default, rename = "override", skip_serializing_if = "std::ops::Not::not")]
    pub is_override: bool,
}
endpoint!(SetRetentionPolicy: PUT "retention", Access::ADMIN, Yaml => Json<SetPolicyResponse>);

/// Checks a retention policy without setting it.
///
/// The errors and warnings are those of `PUT retention`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckRetentionPolicy {}
endpoint!(CheckRetentionPolicy: POST "retention/check", Access::VIEW, Yaml => Json<PolicyCheck>);

/// Returns a page of the images that the retention policy would delete.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetRetentionPlan {
    /// The `next` value of the previous page.
    pub after: Option<RepoName>,
}
endpoint!(GetRetentionPlan: GET "retention/plan", Access::VIEW, Empty => Json<RetentionPlan>);

/// Returns a page of the images that the policy in the request would delete.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewRetentionPlan {
    /// The `next` value of the previous page.
    pub after: Option<RepoName>,
}
endpoint!(PreviewRetentionPlan: POST "retention/plan", Access::VIEW, Yaml => Json<RetentionPlan>);
