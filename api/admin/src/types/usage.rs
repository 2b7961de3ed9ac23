//! Types for `usage`. Sizes are in bytes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET usage` and `POST usage`: disk usage across the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StorageUsage {
    /// The members that responded, sorted by name.
    pub nodes: Vec<NodeUsage>,
    /// The members that did not respond.
    pub silent: Vec<String>,
    /// The total size of durable blobs in bytes, excluding additional replicas.
    pub bytes: u64,
    /// The bytes of blobs that no manifest references.
    pub unreferenced_bytes: u64,
    /// How long unreferenced blobs are kept (`gc.grace`), in milliseconds. Null if automatic GC is disabled.
    pub unreferenced_kept_ms: Option<u64>,
    /// The bytes of blobs that only untagged manifests reference. Null while being counted.
    pub untagged_bytes: Option<u64>,
    /// The bytes added per day, averaged over `grew_in_days`. Based on blobs that are still stored; deletions are
    /// not subtracted. Null while being counted, or if the cluster is less than a day old.
    pub grew_per_day: Option<u64>,
    /// The averaging period in days: 30, or the age of the cluster if less.
    pub grew_in_days: u64,
    /// Days until the first node is full at that rate, if nothing is deleted. Null if the rate is unknown or 0.
    pub room_for_days: Option<u64>,
    /// The time when the repositories were counted (RFC 3339). Null during the first count.
    pub counted_at: Option<String>,
    /// The largest repositories, in descending order.
    pub repos: Vec<RepositoryUsage>,
    /// The number of repositories not listed.
    pub other_repos: u64,
    /// The bytes used by the repositories not listed.
    pub other_bytes: u64,
    /// The bytes shared by several repositories.
    pub shared_bytes: u64,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The disk usage of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeUsage {
    /// The node name.
    pub node: String,
    /// The size of the file system in bytes.
    pub total: u64,
    /// The free space in bytes.
    pub free: u64,
    /// The bytes used by replicas of durable blobs.
    pub pushed: u64,
    /// The bytes used by the pull-through cache.
    pub cached: u64,
    /// The bytes used by unfinished uploads.
    pub uploads: u64,
    /// The bytes of blob files that the metadata does not list. Included in `other`.
    #[serde(default)]
    pub unknown: u64,
    /// The remaining used bytes: metadata, the audit log and any other files on the file system.
    pub other: u64,
}

/// The disk usage of a repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepositoryUsage {
    /// The repository name.
    pub name: String,
    /// The bytes not shared with another repository.
    pub bytes: u64,
    /// The number of tags.
    pub tags: u64,
}
