//! Types for `cache…`. Images are identified by their upstream names.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET cache`: a page of cached manifests.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CachedImageList {
    /// The cached manifests, sorted by repository unless the order is `recent`.
    pub images: Vec<CachedImage>,
    /// All pins. Only on the first page, unless the order is `recent`.
    pub pins: Vec<String>,
    /// The `after` value for the next page. Null on the last page.
    pub next: Option<String>,
    /// Whether the response may be outdated because no quorum confirmed it. Only the order `recent` is served
    /// without a quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// A cached manifest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CachedImage {
    /// The repository, including the upstream host.
    pub repository: String,
    /// The tags that point to the manifest.
    pub tags: Vec<String>,
    /// The manifest digest.
    pub digest: String,
    /// The media type returned by the upstream registry.
    pub media_type: String,
    /// The digests of the child manifests, if this is an index. The cached ones have their own entries in order by name.
    #[serde(default)]
    pub children: Vec<String>,
    /// The number of referenced blobs.
    pub blobs: u64,
    /// The total size of those blobs in bytes, according to the manifest.
    pub size: u64,
    /// The bytes cached on at least one node.
    pub cached_bytes: u64,
    /// The bytes cached per node. Omits nodes that have none or did not respond.
    pub nodes: Vec<NodeCachedBytes>,
    /// Whether a pin protects the manifest from eviction.
    pub pinned: bool,
    /// The time when the manifest was first cached (RFC 3339).
    pub pushed_at: Option<String>,
    /// Milliseconds since the last request, in cluster time.
    pub unused_ms: u64,
}

/// The part of an image that is cached on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeCachedBytes {
    /// The node name.
    pub node: Option<String>,
    /// The bytes of the image's blobs on the node's disk.
    pub bytes: u64,
}

/// The response to `PUT cache/pins` and `DELETE cache/pins`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PinResponse {
    /// The fully qualified image name.
    pub image: String,
    /// Whether the image is now pinned.
    pub pinned: bool,
    /// The log index of the change.
    pub log_id: u64,
}

/// The response to `DELETE cache`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CachePurgeResponse {
    /// The number of manifests purged.
    pub dropped: u64,
    /// The number of manifests kept because they are pinned.
    pub pinned: u64,
    /// The last log index of the change. Null if nothing was purged.
    pub log_id: Option<u64>,
    /// The `after` value that continues the purge. Null when it is complete.
    pub next: Option<String>,
}

/// The response to `GET cache/registries`: cache statistics per upstream registry.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamList {
    /// The start of the period that all responding members cover (RFC 3339): 7 days ago, or the latest restart.
    pub since: String,
    /// The upstream registries, most bytes served first.
    pub registries: Vec<UpstreamSummary>,
    /// The members whose statistics are missing.
    pub silent: Vec<String>,
    /// Whether the image counts may be outdated because no quorum confirmed them.
    pub stale: bool,
    /// The read cache of each responding member that has one.
    #[serde(default)]
    pub read_caches: Vec<ReadCacheSummary>,
}

/// The statistics of a node's read cache, which keeps copies of large blobs that the node does not store.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReadCacheSummary {
    /// The node's name.
    pub node: String,
    /// The number of requests for such blobs since the node started.
    pub requests: u64,
    /// The number of those requests that needed no new transfer from another node.
    pub hits: u64,
    /// The size of the copies in bytes.
    pub bytes: u64,
    /// The size limit in bytes.
    pub capacity_bytes: u64,
}

/// The cache statistics of an upstream registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamSummary {
    /// The registry host.
    pub host: String,
    /// The number of cached images. An index and its child manifests count as one.
    pub images: u64,
    /// The bytes cached on all nodes together.
    pub bytes: u64,
    /// The bytes fetched from the registry.
    pub fetched_bytes: u64,
    /// The bytes served to clients, counted when a response starts.
    pub given_bytes: u64,
    /// The registry's outages, oldest first.
    pub outages: Vec<UpstreamOutage>,
    /// The time of the latest upstream request (RFC 3339). Null if there was none after `since`.
    pub asked_at: Option<String>,
    /// The registry's rate limit. Null if it has not reported one recently.
    pub limit: Option<UpstreamRateLimit>,
    /// The error of the latest upstream request. Null if it succeeded.
    pub error: Option<UpstreamFailureStatus>,
}

/// A period in which requests to an upstream registry failed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamOutage {
    /// The time of the first failure (RFC 3339).
    pub from: String,
    /// The time of the last failure (RFC 3339).
    pub to: String,
    /// The number of tag requests served from the cache during the outage.
    pub pulls: u64,
}

/// The rate limit that an upstream registry last reported.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamRateLimit {
    /// The number of remaining pulls.
    pub left: u64,
    /// The total number of pulls allowed. Null if not reported.
    pub of: Option<u64>,
    /// The time when the limit resets (RFC 3339). Null if not reported.
    pub until: Option<String>,
}

/// The current failure of an upstream registry.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamFailureStatus {
    /// `unavailable`, or `refused` if the registry rejected the credentials.
    pub kind: HostFailureKind,
    /// The start of the failure (RFC 3339).
    pub since: String,
    /// The error message returned to clients.
    pub why: String,
    /// The node that made the request.
    pub node: String,
}

/// The kind of a registry failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HostFailureKind {
    /// The registry rejected the configured credentials for a repository.
    Refused,
    /// The registry is unreachable, failing or rate limited.
    #[serde(other)]
    Unavailable,
}
