//! The access policy, sessions and robot accounts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, Yaml, endpoint};
use crate::types::access::{
    AccessExplainRequest, AccessExplainResponse, Identity, RevocationResponse, RobotDeletion, RobotList,
    RobotRequest, RobotSecretResponse,
};
use crate::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};

/// Returns the access policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GetAccessPolicy {
    /// Return this revision instead of the current one.
    pub revision: Option<u64>,
}
endpoint!(GetAccessPolicy: GET "access", Access::VIEW, Empty => Json<PolicyResponse>);

/// Lists the revisions of the access policy.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetAccessHistory {}
endpoint!(GetAccessHistory: GET "access/history", Access::VIEW, Empty => Json<PolicyHistory>);

/// Sets the access policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAccessPolicy {
    /// Fail with 409 unless this is the current revision. 0 means that no policy is set.
    pub revision: Option<u64>,
    /// Set the policy even if it locks out all administrators. Requires the admin token.
    #[serde(default)]
    pub force: bool,
    /// Replace a policy that the chart declares, until its declaration changes. Requires the admin token.
    #[serde(default, rename = "override", skip_serializing_if = "std::ops::Not::not")]
    pub is_override: bool,
}
endpoint!(SetAccessPolicy: PUT "access", Access::ADMIN, Yaml => Json<SetPolicyResponse>);

/// Checks an access policy without setting it.
///
/// The errors and warnings are those of `PUT access`.
/// OIDC providers are contacted only if the caller is an administrator.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckAccessPolicy {
    /// As in `PUT access`.
    #[serde(default)]
    pub force: bool,
    /// Also compare its permissions with those of the current policy, for up to two seconds.
    #[serde(default)]
    pub changes: bool,
}
endpoint!(CheckAccessPolicy: POST "access/check", Access::VIEW, Yaml => Json<PolicyCheck>);

/// Explains a caller's permissions on a repository.
///
/// Send either `who` or `token`.
/// With neither, the response lists everyone who has access.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ExplainAccess {}
endpoint!(ExplainAccess: POST "access/explain", Access::VIEW, Json<AccessExplainRequest> => Json<AccessExplainResponse>);

/// Returns the caller's name, groups and permissions.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetIdentity {}
endpoint!(GetIdentity: GET "whoami", Access::Authenticated, Empty => Json<Identity>);

/// Revokes all tokens and sessions.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RevokeSessions {}
endpoint!(RevokeSessions: POST "access/log-out", Access::ADMIN, Empty => Json<RevocationResponse>);

/// Ends all of the caller's console sessions and login tokens. Personal access tokens stay valid.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct EndOwnLogins {}
endpoint!(EndOwnLogins: DELETE "logins", Access::Person, Empty => Json<RevocationResponse>);

/// Lists robot accounts.
///
/// A caller who is not an administrator sees the scoped accounts that can access a repository that they manage.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListRobots {}
endpoint!(ListRobots: GET "robots", Access::Manager, Empty => Json<RobotList>);

/// Creates a robot account.
///
/// With `can` and `repos`, it creates a scoped account, whose name starts with its scope.
/// Without them, it requires `admin` and the field `expires`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateRobot {
    /// The name of the account, with or without the `robot+` prefix.
    pub name: String,
}
endpoint!(CreateRobot: PUT "robots/{name}", Access::Manager, Json<RobotRequest> => Json<RobotSecretResponse>);

/// Rotates a robot account's secret.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RotateRobotSecret {
    /// The name of the account, with or without the `robot+` prefix.
    /// A caller who is not an administrator can omit the scope, if the rest is unambiguous.
    pub name: String,
}
endpoint!(RotateRobotSecret: POST "robots/{name}/secret", Access::Manager, Json<RobotRequest> => Json<RobotSecretResponse>);

/// Deletes a robot account.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeleteRobot {
    /// The name of the account, with or without the `robot+` prefix.
    /// A caller who is not an administrator can omit the scope, if the rest is unambiguous.
    pub name: String,
}
endpoint!(DeleteRobot: DELETE "robots/{name}", Access::Manager, Empty => Json<RobotDeletion>);

/// Disables a robot account's secrets.
///
/// They stay rejected, even if a declaration supplies them again. A new secret makes the account work again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DisableRobot {
    /// The name of the account, with or without the `robot+` prefix.
    /// A caller who is not an administrator can omit the scope, if the rest is unambiguous.
    pub name: String,
}
endpoint!(DisableRobot: POST "robots/{name}/disable", Access::Manager, Empty => Json<RobotDeletion>);

/// Returns proofs that this node knows the admin token. The CLI checks them before it sends a token that it has found
/// in a default location.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetNodeProofs {
    /// A random text of at most 64 bytes.
    pub nonce: String,
}
endpoint!(GetNodeProofs: GET "access/proofs", Access::Public, Empty => Json<crate::types::access::NodeProofs>);
