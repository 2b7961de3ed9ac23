//! Types for `access…` and `robots…`. Times are RFC 3339.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::explain::{Explanation, Grantee};
use trow_api_policy::access::{CallerRule, Verb};

/// The request body of `POST access/explain`. Without `who` or `token`, it lists everyone with access.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessExplainRequest {
    /// The repository to check.
    pub repository: String,
    /// The caller to check, named as in the access policy.
    #[serde(default)]
    pub who: Option<String>,
    /// The token claims to assume for that caller.
    #[serde(default)]
    pub claims: Vec<(String, String)>,
    /// An OIDC token to check instead of `who`.
    #[serde(default)]
    pub token: Option<String>,
}

/// The response to `POST access/explain`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AccessExplainResponse {
    /// The repository name that rules are matched against.
    pub repository: String,
    /// The revision of the access policy. Null if none is set or it comes from a file.
    pub revision: Option<u64>,
    /// The patterns of immutable tags in the repository.
    pub immutable: Vec<String>,
    /// The caller's permissions. Null if no caller was specified or the token was rejected.
    pub caller: Option<Explanation>,
    /// The reason that the token was rejected.
    pub refused: Option<String>,
    /// Everyone with a permission on the repository. Null if a caller was specified.
    pub holders: Option<Vec<Grantee>>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The response to `GET whoami`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    /// The caller's name, as in the audit log.
    pub name: String,
    /// The kind of credentials.
    pub kind: IdentityKind,
    /// The caller's groups.
    pub groups: Vec<String>,
    /// The rules that grant permissions to the caller.
    pub rules: Vec<CallerRule>,
    /// For a personal access token, the repository patterns to which it limits these rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_to: Option<Vec<String>>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The kind of a caller's credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum IdentityKind {
    /// No credentials.
    Anonymous,
    /// A user from `auth.htpasswd`.
    User,
    /// A robot account.
    Robot,
    /// An OIDC token.
    Oidc,
    /// The admin token.
    Admin,
    /// The session of a single sign-on user.
    Sso,
    /// A personal access token.
    Token,
}

/// The response to `GET access/proofs`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeProofs {
    /// A keyed hash of the nonce for each admin token, and for each host name and address of the cluster.
    pub proofs: Vec<String>,
}

/// The response to a revocation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RevocationResponse {
    /// Warnings that name any members that have not confirmed the change.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// The log index of the change.
    pub log_id: u64,
}

/// The response to `DELETE robots/<name>` and `POST robots/<name>/disable`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotDeletion {
    /// The account's full name.
    #[serde(default)]
    pub name: Option<String>,
    /// Warnings that name any members that have not confirmed the change.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// The log index of the change.
    pub log_id: u64,
}

/// The response to `GET robots`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotList {
    /// The robot accounts, sorted by name.
    pub robots: Vec<RobotAccount>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A robot account.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotAccount {
    /// The login name, such as `robot+ci`.
    pub name: String,
    /// The groups that the account belongs to.
    pub groups: Vec<String>,
    /// The rules of the access policy that apply to it. Absent for a scoped account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<CallerRule>>,
    /// The expiry time of the secret (RFC 3339). Null if it never expires.
    pub expires_at: Option<String>,
    /// Whether the secret has expired.
    pub expired: bool,
    /// The time until which the previous secret remains valid (RFC 3339). Null if none is valid.
    pub previous_until: Option<String>,
    /// The creation time (RFC 3339).
    pub created_at: Option<String>,
    /// The user who created the account.
    pub created_by: String,
    /// The caller who received the current secret. Null if it is unknown, because an earlier version issued it.
    #[serde(default)]
    pub secret_issued_to: Option<String>,
    /// Why the secret should be rotated, for example because the person who received it is blocked. Null if there is
    /// no reason.
    #[serde(default)]
    pub rotation_reason: Option<String>,
    /// Whether the secret was disabled. It then also counts as expired, and `expires_at` is null.
    #[serde(default)]
    pub disabled: bool,
    /// The source that declares the account. Null if it was created by hand.
    #[serde(default)]
    pub source: Option<String>,
    /// Whether it can be changed only in the chart's values.
    #[serde(default)]
    pub locked: bool,
    /// The details of a scoped account. Absent for other accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scoped: Option<ScopedAccount>,
}

/// The details of a robot account that a team manages.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScopedAccount {
    /// The scopes in its name, such as `team-a`.
    pub scopes: Vec<String>,
    /// The allowed verbs.
    pub can: Vec<Verb>,
    /// The repository patterns.
    pub repos: Vec<String>,
    /// The same as the account's `secret_issued_to`.
    pub secret_issued_to: String,
    /// The same as the account's `rotation_reason`.
    pub rotation_reason: Option<String>,
    /// Whether no rule lets anyone manage any of its repositories, so that it has no access to them.
    pub unmanaged: bool,
    /// Whether the caller manages only some of its repositories, and so can delete it but not rotate its secret.
    #[serde(default)]
    pub partly_managed: bool,
}

impl RobotAccount {
    /// Returns why the secret should be rotated. Nodes of earlier versions report that only for scoped accounts.
    pub fn reason_to_rotate(&self) -> Option<&str> {
        self.rotation_reason.as_deref().or(self.scoped.as_ref().and_then(|it| it.rotation_reason.as_deref()))
    }
}

/// The request body of `PUT robots/<name>` and `POST robots/<name>/secret`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RobotRequest {
    /// The lifetime of the secret, such as `90d` or `never`. A rotation defaults to the previous lifetime.
    /// For a scoped account, the default is `90d` and the maximum is `auth.sso.max_token_ttl`.
    #[serde(default)]
    pub expires: Option<String>,
    /// The account's groups. A rotation defaults to the current groups.
    #[serde(default)]
    pub groups: Option<Vec<String>>,
    /// How long the previous secret remains valid after a rotation. Defaults to `24h`.
    #[serde(default)]
    pub overlap: Option<String>,
    /// The verbs of a new scoped account. They cannot include `manage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub can: Option<Vec<Verb>>,
    /// The repository patterns of a new scoped account. The caller must manage all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repos: Option<Vec<String>>,
}

/// The response to creating a robot account or rotating its secret. The secret cannot be retrieved again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotSecretResponse {
    /// The robot account.
    #[serde(flatten)]
    pub robot: RobotAccount,
    /// The secret, used as the password.
    pub secret: String,
    /// Warnings about the account or the change.
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// The log index of the change.
    pub log_id: u64,
}
