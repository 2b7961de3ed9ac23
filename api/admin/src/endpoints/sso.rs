//! Single sign-on users and their personal access tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::access::RevocationResponse;
use crate::types::sso::{
    ExpiredUsers, LoginOptions, NewToken, SsoUserChange, SsoUserDetails, SsoUserList, TokenList, TokenRequest,
};

/// Returns the provider that people log in with, if there is one.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetLoginOptions {}
endpoint!(GetLoginOptions: GET "login", Access::Public, Empty => Json<LoginOptions>);

/// Lists the single sign-on users.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListSsoUsers {}
endpoint!(ListSsoUsers: GET "sso/users", Access::AUDIT, Empty => Json<SsoUserList>);

/// Returns a user's claims and personal access tokens, and the robot accounts whose secret they received.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetSsoUser {
    /// The user's name, with or without the provider's prefix.
    pub user: String,
}
endpoint!(GetSsoUser: GET "sso/user", Access::AUDIT, Empty => Json<SsoUserDetails>);

/// Blocks a user, ends their sessions and deletes their personal access tokens. It also disables the secrets that they
/// received for robot accounts that can do more than pull.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BlockSsoUser {
    /// The user's name, with or without the provider's prefix.
    pub user: String,
    /// Only list the robot accounts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}
endpoint!(BlockSsoUser: POST "sso/user/block", Access::ADMIN, Empty => Json<SsoUserChange>);

/// Lets a blocked user log in again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UnblockSsoUser {
    /// The user's name, with or without the provider's prefix.
    pub user: String,
}
endpoint!(UnblockSsoUser: POST "sso/user/unblock", Access::ADMIN, Empty => Json<SsoUserChange>);

/// Ends a user's logins, and stops their personal access tokens until they log in again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpireSsoUser {
    /// The user's name, with or without the provider's prefix.
    pub user: String,
}
endpoint!(ExpireSsoUser: POST "sso/user/expire", Access::ADMIN, Empty => Json<SsoUserChange>);

/// Expires every user who has a working login or token, but cannot be rechecked.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ExpireUncheckedUsers {}
endpoint!(ExpireUncheckedUsers: POST "sso/users/expire-unchecked", Access::ADMIN, Empty => Json<ExpiredUsers>);

/// Deletes a user with their sessions, personal access tokens and any block.
///
/// The next person who logs in with this name becomes a new user.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteSsoUser {
    /// The user's name, with or without the provider's prefix.
    pub user: String,
}
endpoint!(DeleteSsoUser: DELETE "sso/user", Access::ADMIN, Empty => Json<SsoUserChange>);

/// Revokes one of a user's personal access tokens.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeUserToken {
    /// The user's name, with or without the provider's prefix.
    pub user: String,
    /// The token's name.
    pub token: String,
}
endpoint!(RevokeUserToken: DELETE "sso/user/token", Access::ADMIN, Empty => Json<RevocationResponse>);

/// Lists the caller's personal access tokens.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListTokens {}
endpoint!(ListTokens: GET "tokens", Access::SsoUser, Empty => Json<TokenList>);

/// Creates a personal access token for the caller.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateToken {
    /// The token's name.
    pub name: String,
}
endpoint!(CreateToken: PUT "tokens/{name}", Access::SsoUser, Json<TokenRequest> => Json<NewToken>);

/// Revokes one of the caller's personal access tokens.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RevokeToken {
    /// The token's name.
    pub name: String,
}
endpoint!(RevokeToken: DELETE "tokens/{name}", Access::SsoUser, Empty => Json<RevocationResponse>);
