//! What a primary reports to its secondary.
//!
//! No field has a default, so an empty or truncated response never passes for an empty list.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::{ClusterId, Digest, RepoName, Tag};

/// A part of a list, as of one log index that a quorum has confirmed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PrimaryPageOf{T}")]
pub struct PrimaryPage<T> {
    /// The `nonce` of the request, which shows that the response is not from a cache.
    pub nonce: u64,
    /// The cluster's ID.
    #[schemars(with = "String")]
    pub cluster: ClusterId,
    /// The log index.
    pub index: u64,
    /// The log index of each secondary's last acknowledgement, by its cluster ID.
    pub acknowledged: BTreeMap<String, u64>,
    /// Whether the cluster accepts changes.
    pub role: SiteRole,
    /// If the cluster has a finished `secondary` rule, the log index at which that was set. Its own pushes with a
    /// higher position are from after its promotion.
    pub promoted_after: Option<u64>,
    /// Whether a migration into the cluster is unfinished. The lists omit what it has not copied.
    pub is_migrating: bool,
    /// The entries.
    pub items: Vec<T>,
    /// The `after` of the next page. Null on the last page.
    #[serde(deserialize_with = "Option::deserialize")]
    pub next: Option<String>,
}

/// The site that a read-only cluster is going to follow.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Successor {
    /// Its cluster ID.
    #[schemars(with = "String")]
    pub cluster: ClusterId,
}

/// Whether a cluster accepts changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteRole {
    /// It does.
    Primary,
    /// It has a `secondary` rule that is held, so nothing changes.
    ReadOnly,
    /// It follows another cluster.
    Secondary,
}

/// A repository that has manifests.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepositoryHash {
    /// Its name.
    #[schemars(with = "String")]
    pub repo: RepoName,
    /// A hash of its entries.
    #[schemars(with = "String")]
    pub hash: Digest,
}

/// A tag or a manifest. A repository's tags precede its manifests.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InventoryEntry {
    /// The tag. Null for a manifest.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schemars(with = "Option<String>")]
    pub tag: Option<Tag>,
    /// The manifest's digest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// The subject of a manifest that is a referrer.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schemars(with = "Option<String>")]
    pub subject: Option<Digest>,
    /// The non-distributable layers of a manifest that the repository stores.
    #[schemars(with = "Vec<String>")]
    pub foreign_layers: Vec<Digest>,
    /// The cluster that received the push.
    #[schemars(with = "String")]
    pub origin: ClusterId,
    /// Its position in that cluster's push order, or 0 if that is unknown.
    pub position: u64,
}

/// A policy, an account or a related record.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SharedEntry {
    /// `policy`, `robot`, or the kind of a record.
    pub kind: String,
    /// Its name or key.
    pub key: String,
    /// The hash of its value.
    #[schemars(with = "String")]
    pub hash: Digest,
}

/// The value of a policy, an account or a record.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SharedValue {
    /// `policy`, `robot`, or the kind of a record.
    pub kind: String,
    /// Its name or key.
    pub key: String,
    /// The stored value, in base64.
    value: String,
}

impl SharedValue {
    /// Encodes a stored value.
    pub fn new(kind: &str, key: &str, value: &[u8]) -> SharedValue {
        SharedValue { kind: kind.to_owned(), key: key.to_owned(), value: BASE64_STANDARD.encode(value) }
    }

    /// Returns the stored value, unless its encoding is invalid.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        BASE64_STANDARD.decode(&self.value).ok()
    }
}

/// The response to `GET replication/rules/{rule}/losses`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Losses {
    /// Identifies this list. Pass it as `discard` to approve the rule.
    pub id: String,
    /// The images, policies and accounts that following the primary deletes or changes.
    pub losses: Vec<Loss>,
}

/// Something that a secondary has in another state than its primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Loss {
    /// `REPO:TAG`, `REPO@DIGEST`, or a policy, account or trust root.
    pub name: String,
    /// What following the primary does to it.
    pub effect: String,
}
