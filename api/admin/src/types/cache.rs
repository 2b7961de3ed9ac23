//! The documents of `cache…`. Images have the names of their upstreams.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET cache`: a page of what is cached.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CacheDocument {
    /// Cached manifests, in the order of their repositories.
    pub images: Vec<CachedDocument>,
    /// All pins; only on the first page, unless the order is `recent`.
    pub pins: Vec<String>,
    /// The value of `after` for the next page; null on the last one.
    pub next: Option<String>,
    /// Whether no quorum confirmed this, so that it may be outdated. Only the order `recent` is answered then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// A cached manifest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CachedDocument {
    /// The repository, with the registry's host.
    pub repository: String,
    /// The tags that point to it.
    pub tags: Vec<String>,
    /// Its digest.
    pub digest: String,
    /// As the upstream gave it.
    pub media_type: String,
    /// How many blobs it lists.
    pub blobs: u64,
    /// Their bytes, as the manifest says.
    pub size: u64,
    /// How many of these bytes at least one node has.
    pub cached_bytes: u64,
    /// How many each node has. Nodes that have none, or did not answer, are left out.
    pub nodes: Vec<HeldDocument>,
    /// Whether a pin keeps it.
    pub pinned: bool,
    /// When it was first recorded, RFC 3339.
    pub pushed_at: Option<String>,
    /// For how long nobody has asked for it, by the cluster's time.
    pub unused_ms: u64,
}

/// How much of an image a node has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldDocument {
    /// Its name.
    pub node: Option<String>,
    /// The bytes of the listed blobs on its disk.
    pub bytes: u64,
}

/// `PUT|DELETE cache/pins`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PinDocument {
    /// The image, named in full.
    pub image: String,
    /// Whether it is pinned now.
    pub pinned: bool,
    /// The log entry of the change.
    pub log_id: u64,
}

/// `DELETE cache`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PurgedDocument {
    /// Manifests that were dropped.
    pub dropped: u64,
    /// Manifests that were kept because they are pinned.
    pub pinned: u64,
    /// The last log entry of the change; null if there was nothing to drop.
    pub log_id: Option<u64>,
    /// The value of `after` for the request that goes on; null when all is done.
    pub next: Option<String>,
}

/// `GET cache/registries`: what the cache did for each registry. Times are RFC 3339.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RegistriesDocument {
    /// Since when all members that answered have counted: 7 days ago, or the last start of one of them.
    pub since: String,
    /// The one that gave out most comes first.
    pub registries: Vec<RegistryDocument>,
    /// The members whose figures are missing.
    pub silent: Vec<String>,
    /// Whether no quorum confirmed the numbers of images.
    pub stale: bool,
}

/// Another registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RegistryDocument {
    /// Its name.
    pub host: String,
    /// How many of its images are cached. An index counts as one with all that it lists.
    pub images: u64,
    /// What its blobs take on all nodes together.
    pub bytes: u64,
    /// What came from it.
    pub fetched_bytes: u64,
    /// What went to clients, counted when a reply begins.
    pub given_bytes: u64,
    /// When it failed, oldest first.
    pub outages: Vec<OutageDocument>,
    /// When it was last asked; null if not since `since`.
    pub asked_at: Option<String>,
    /// Its rate limit; null if it has named none lately.
    pub limit: Option<LimitDocument>,
    /// What went wrong with the last request; null if nothing did.
    pub error: Option<TroubleDocument>,
}

/// A time in which requests to a registry failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OutageDocument {
    /// The first failure.
    pub from: String,
    /// The last one.
    pub to: String,
    /// How many requests for a tag were answered from the cache meanwhile.
    pub pulls: u64,
}

/// The rate limit of a registry, as it last named it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LimitDocument {
    /// How many pulls are left.
    pub left: u64,
    /// Of how many; null if it does not say.
    pub of: Option<u64>,
    /// When all are there again; null if it does not say.
    pub until: Option<String>,
}

/// Why a registry fails.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TroubleDocument {
    /// `unavailable`, or `refused` if it did not take our login.
    pub kind: TroubleKind,
    /// Since when.
    pub since: String,
    /// As clients are told.
    pub why: String,
    /// The node that asked.
    pub node: String,
}

/// What kind of trouble it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TroubleKind {
    /// It did not take our login for a repository.
    Refused,
    /// It cannot be reached, fails, or its rate limit is reached.
    #[serde(other)]
    Unavailable,
}
