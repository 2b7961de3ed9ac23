//! The documents of `access…` and `robots…`. Times are RFC 3339.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::explain::{Explanation, Grantee};

/// The request `POST access/explain`. With neither `who` nor `token` it asks who may do something.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessQuestion {
    /// The repository.
    pub repository: String,
    /// A caller, named as in the document.
    #[serde(default)]
    pub who: Option<String>,
    /// Claims that its token is taken to have.
    #[serde(default)]
    pub claims: Vec<(String, String)>,
    /// The token of an issuer, in place of `who`.
    #[serde(default)]
    pub token: Option<String>,
}

/// The answer to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AccessAnswer {
    /// The name by which the rules know the repository.
    pub repository: String,
    /// The revision of the document; null if none is set, or if it is a file.
    pub revision: Option<u64>,
    /// Patterns of the tags that never move there.
    pub immutable: Vec<String>,
    /// What the caller may do; null if none was named, or its token is refused.
    pub caller: Option<Explanation>,
    /// Why the token is refused.
    pub refused: Option<String>,
    /// Everybody who may do something; null if a caller was named.
    pub holders: Option<Vec<Grantee>>,
    /// Whether no quorum confirmed this.
    pub stale: bool,
}

/// The response to a revocation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogIdDocument {
    /// Names the members that have not confirmed it.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The log entry of the change.
    pub log_id: u64,
}

/// `GET robots`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotsDocument {
    /// By name.
    pub robots: Vec<RobotDocument>,
    /// Whether no quorum confirmed this.
    pub stale: bool,
}

/// One robot.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotDocument {
    /// The name that it logs in with: `robot+ci`.
    pub name: String,
    /// The groups that it was put in.
    pub groups: Vec<String>,
    /// When its secret ends; null if it never does.
    pub expires_at: Option<String>,
    /// Whether that time has come.
    pub expired: bool,
    /// Until when the secret before the last rotation is valid too; null if it is not.
    pub previous_until: Option<String>,
    /// When it was created.
    pub created_at: Option<String>,
    /// By whom.
    pub created_by: String,
}

/// The request `PUT robots/<name>`, and `POST robots/<name>/secret`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RobotRequest {
    /// How long the secret lasts, as `90d` or `never`. A rotation without it takes what was chosen last.
    #[serde(default)]
    pub expires: Option<String>,
    /// The groups. A rotation without them keeps them.
    #[serde(default)]
    pub groups: Option<Vec<String>>,
    /// How long the secret before a rotation stays valid; 24h without it.
    #[serde(default)]
    pub overlap: Option<String>,
}

/// The answer to both. Nothing gives the secret again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RobotSecretDocument {
    /// The robot.
    #[serde(flatten)]
    pub robot: RobotDocument,
    /// Its password.
    pub secret: String,
    /// What is odd about it.
    pub warnings: Vec<String>,
    /// The log entry of the change.
    pub log_id: u64,
}
