//! Personal access tokens: `trow_pat_<user ID>_<secret>`. The secret has 256 random bits, so a fast hash is
//! sufficient for storing it.

use serde::{Deserialize, Serialize};
use trow_api_policy::access::Verb;

use super::robot;
use super::sso_user::ID_LENGTH;
use crate::records::UnknownFields;

/// The prefix of all tokens, which lets secret scanners detect them.
pub const TOKEN_PREFIX: &str = "trow_pat_";

/// The stored form of a token. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PersonalToken {
    /// The name, which is unique among the owner's tokens.
    pub name: String,
    /// The token's SHA-256, in hexadecimal.
    pub hash: String,
    /// The verbs that the token is limited to.
    pub can: Vec<Verb>,
    /// The repository patterns that the token is limited to.
    pub repos: Vec<String>,
    /// The creation time.
    pub created_at: u64,
    /// The expiry time.
    pub expires_at: u64,
    /// The start of the UTC day on which the token was last used, if a use was recorded.
    pub last_used: Option<u64>,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// Generates a token for the user with this ID, and returns it with its hash.
pub fn generate(user_id: &str) -> (String, String) {
    let token = format!("{TOKEN_PREFIX}{user_id}_{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = hex::encode(robot::hash(token.as_bytes()));
    (token, hash)
}

/// Returns the ID of the user that a token claims to belong to.
pub(super) fn owner_id(token: &str) -> Option<&str> {
    token.strip_prefix(TOKEN_PREFIX)?.get(..ID_LENGTH)
}
