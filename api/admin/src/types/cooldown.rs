//! Types for `cooldown…`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::duration::brief;
use trow_raft_types::Digest;

/// The response to `GET cooldown`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CooldownList {
    /// The requested images that are younger than their minimum release age, ordered by name.
    pub images: Vec<CooldownImage>,
    /// The approvals, ordered by name.
    pub approvals: Vec<CooldownApproval>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// An upstream image in cooldown.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CooldownImage {
    /// The upstream repository, such as `docker.io/library/nginx`.
    pub repository: String,
    /// The tag that pointed to the digest when it was last requested. Null if a Pod named only the digest.
    pub tag: Option<String>,
    /// The digest in cooldown.
    pub digest: Digest,
    /// Its age in milliseconds. Null if it is unknown.
    pub age_ms: Option<u64>,
    /// The minimum for pulls while the tag is held back, and otherwise the longest one of any namespace.
    pub minimum_ms: u64,
    /// The rest of the cooldown in milliseconds. At 0, the upstream has yet to confirm the digest.
    pub remaining_ms: u64,
    /// Whether pulls of the tag are held back. If not, only admission applies the minimum.
    pub is_held_back: bool,
    /// The older digest that a held-back tag serves. Null if pulls are denied or not held back.
    pub serves: Option<ServedDigest>,
    /// The reason why the lookup of the digest's date on Docker Hub failed. Its age then starts when Trow first saw it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date_error: Option<String>,
}

/// The digest that a held-back tag serves.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServedDigest {
    /// The digest.
    pub digest: Digest,
    /// Its age in milliseconds.
    pub age_ms: Option<u64>,
}

/// An exemption of a digest from its cooldown.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CooldownApproval {
    /// The upstream repository.
    pub repository: String,
    /// The approved digest.
    pub digest: Digest,
    /// The administrator who approved it.
    pub by: String,
    /// The time of the approval (RFC 3339).
    pub at: String,
    /// The reason.
    pub reason: String,
}

/// The request body of `PUT cooldown/approvals`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApprovalRequest {
    /// The reason, for the audit log. At most 500 characters.
    pub reason: String,
}

/// The response to approving a digest or revoking its approval.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ApprovalResponse {
    /// The fully qualified repository and digest.
    pub image: String,
    /// Whether it is approved now.
    pub is_approved: bool,
    /// Problems that did not prevent the change.
    pub warnings: Vec<String>,
    /// The log index of the change.
    pub log_id: u64,
}

impl CooldownImage {
    /// Describes the rest of the cooldown.
    pub fn remaining(&self) -> String {
        if self.remaining_ms == 0 { "unconfirmed".to_owned() } else { period(Some(self.remaining_ms)) }
    }

    /// Describes what a pull of the image returns.
    pub fn pulls(&self) -> String {
        match &self.serves {
            Some(ServedDigest { digest, age_ms }) => {
                format!("{:.19}, {} old", digest.to_string(), period(*age_ms))
            }
            None if self.is_held_back => "denied".to_owned(),
            None => "not held back".to_owned(),
        }
    }
}

/// Formats a period in milliseconds, such as `2d 20h`.
pub fn period(ms: Option<u64>) -> String {
    ms.map_or_else(|| "unknown".to_owned(), |ms| brief(Duration::from_millis(ms)))
}
