//! Types for `login`, `sso/…` and `tokens…`. Times are RFC 3339.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::Verb;

/// The response to `GET login`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LoginOptions {
    /// The name of the single sign-on provider. Null if there is none.
    pub provider: Option<String>,
    /// The URL of the console at which a single sign-on login starts. Null if there is no provider.
    pub console: Option<String>,
}

/// The response to `GET sso/users`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SsoUserList {
    /// The users, sorted by name.
    pub users: Vec<SsoUserSummary>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A single sign-on user.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SsoUserSummary {
    /// The name in rules and in the audit log, such as `corp:alice@example.com`.
    pub name: String,
    /// `active`, `expired`, `suspended` or `blocked`. Only an active user's sessions and tokens work.
    pub state: String,
    /// The groups of the access policy that the user's claims match.
    pub groups: Vec<String>,
    /// The time of the last login.
    pub last_login: Option<String>,
    /// The time at which access ends, unless a login or a recheck extends it. Null unless the user is active.
    pub valid_until: Option<String>,
    /// Whether the cluster has a refresh token with which it rechecks the user.
    pub rechecked: bool,
    /// The number of personal access tokens that have not expired.
    pub token_count: u64,
}

/// The response to `GET sso/user`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SsoUserDetails {
    /// The user.
    #[serde(flatten)]
    pub user: SsoUserSummary,
    /// The `sub` claim that the name is bound to.
    pub sub: String,
    /// The time since which the provider rejects the user. Null unless the user is suspended.
    pub suspended_at: Option<String>,
    /// The values of each claim.
    pub claims: BTreeMap<String, Vec<String>>,
    /// The personal access tokens.
    pub tokens: Vec<TokenSummary>,
    /// The robot accounts with a valid secret that this user received.
    pub robots: Vec<String>,
    /// The robot accounts that this user created, if it is unknown who received a valid secret.
    #[serde(default)]
    pub robots_with_unknown_recipient: Vec<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The response to blocking, unblocking, expiring or deleting a user.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SsoUserChange {
    /// The user's full name.
    pub name: String,
    /// The robot accounts whose secret a block has disabled, because this user received it.
    #[serde(default)]
    pub disabled_robots: Vec<String>,
    /// The robot accounts with a valid secret that this user received. These secrets keep working.
    pub robots: Vec<String>,
    /// The robot accounts that this user created, if it is unknown who received a valid secret.
    #[serde(default)]
    pub robots_with_unknown_recipient: Vec<String>,
    /// Warnings that name any members that have not confirmed the change.
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// The log index of the change, or of the earlier one if nothing changed.
    pub log_id: u64,
}

/// The response to `POST sso/users/expire-unchecked`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExpiredUsers {
    /// The names of the users who must now log in again, sorted.
    pub users: Vec<String>,
    /// Warnings that name any members that have not confirmed the change.
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// The log index of the last change, or 0 if there was none.
    pub log_id: u64,
}

/// The response to `GET tokens`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TokenList {
    /// The tokens, sorted by name.
    pub tokens: Vec<TokenSummary>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A personal access token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TokenSummary {
    /// The token's name.
    pub name: String,
    /// The verbs that the owner's permissions are limited to.
    pub can: Vec<Verb>,
    /// The repository patterns that the owner's permissions are limited to.
    pub repos: Vec<String>,
    /// The creation time.
    pub created_at: Option<String>,
    /// The expiry time.
    pub expires_at: Option<String>,
    /// The UTC day of the last recorded use, such as `2027-01-31`. Null if none is recorded.
    #[serde(default)]
    pub last_used: Option<String>,
    /// Whether the token has expired.
    pub expired: bool,
}

/// The request body of `PUT tokens/<name>`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TokenRequest {
    /// The lifetime, up to `auth.sso.max_token_ttl`. Defaults to `90d`.
    pub expires: Option<String>,
    /// Limits the token to these verbs. Defaults to `push` and `delete`, which include the others except `manage`.
    pub can: Option<Vec<Verb>>,
    /// Limits the token to these repository patterns. Defaults to `**`.
    pub repos: Option<Vec<String>>,
}

/// The response to creating a personal access token. The secret cannot be retrieved again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewToken {
    /// The token.
    #[serde(flatten)]
    pub token: TokenSummary,
    /// The secret, used as the password.
    pub secret: String,
    /// Warnings about the token or the change.
    pub warnings: Vec<String>,
    /// The log index of the change.
    pub log_id: u64,
}
