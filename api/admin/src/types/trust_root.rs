//! Types for `trust-roots…`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

/// The response to `GET trust-roots`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrustRootList {
    /// The built-in and the stored roots, ordered by name.
    pub roots: Vec<TrustRootInfo>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A trust root for keyless signatures.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrustRootInfo {
    /// The name that an identity's `trustRoot` refers to.
    pub name: String,
    /// `built-in`, `refreshed` or `imported`.
    pub source: String,
    /// The digest of its `trusted_root.json`.
    pub digest: Digest,
    /// The time since its import, its last successful refresh or its release, in milliseconds.
    pub age_ms: u64,
    /// Whether an identity in the image policy uses it.
    pub is_used: bool,
    /// The source that declares it. Null if there is none.
    #[serde(default)]
    pub declared_by: Option<String>,
}

/// The content of a trust root.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrustRootDocument {
    /// The text of its `trusted_root.json`. At most 256 KiB.
    pub document: String,
}

/// The response to importing or deleting a trust root.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrustRootChange {
    /// The root's name.
    pub name: String,
    /// Problems that did not prevent the change.
    pub warnings: Vec<String>,
    /// The log index of the change.
    pub log_id: u64,
}

/// The response to `POST trust-roots/refresh`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefreshResponse {
    /// The result for each built-in root that no import has replaced.
    pub roots: Vec<RefreshedRoot>,
}

/// The result of refreshing one trust root.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefreshedRoot {
    /// The root's name.
    pub name: String,
    /// Whether its content changed.
    pub has_changed: bool,
    /// The reason why the refresh failed. The previous content then stays in effect.
    pub error: Option<String>,
}
