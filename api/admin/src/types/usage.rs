//! The document of `usage`. Sizes are in bytes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET usage` and `POST usage`: what fills the disks.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UsageDocument {
    /// The members that answered, by name.
    pub nodes: Vec<NodeUsageDocument>,
    /// The others.
    pub silent: Vec<String>,
    /// All blobs that the cluster keeps, each counted once.
    pub bytes: u64,
    /// Those of them that no manifest refers to any more.
    pub unreferenced_bytes: u64,
    /// How long those are kept: `gc.grace`. Null if they do not go by themselves.
    pub unreferenced_kept_ms: Option<u64>,
    /// Those that only manifests without a tag have; null while that is being counted.
    pub untagged_bytes: Option<u64>,
    /// How much of what is kept came in a day, on average over `grew_in_days`. What was deleted since is not subtracted. Null
    /// while it is being counted, and in a cluster that is younger than a day.
    pub grew_per_day: Option<u64>,
    /// 30, or the age of the cluster if that is less.
    pub grew_in_days: u64,
    /// For how many days the fullest node has room at that rate if nothing is deleted; null if the rate is unknown or 0.
    pub room_for_days: Option<u64>,
    /// When the repositories were counted, RFC 3339; null during the first count.
    pub counted_at: Option<String>,
    /// The biggest repositories, the biggest first.
    pub repos: Vec<RepoUsageDocument>,
    /// How many more there are.
    pub other_repos: u64,
    /// What those take.
    pub other_bytes: u64,
    /// What several repositories have in common.
    pub shared_bytes: u64,
    /// Whether no quorum confirmed this, so that it may be outdated.
    pub stale: bool,
}

/// The disk of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeUsageDocument {
    /// Its name.
    pub node: String,
    /// The size of the file system.
    pub total: u64,
    /// What is free.
    pub free: u64,
    /// Its copies of blobs that the cluster keeps.
    pub pushed: u64,
    /// Blobs of other registries.
    pub cached: u64,
    /// Uploads that are not finished.
    pub uploads: u64,
    /// Blob files that the metadata does not list. They are part of `other`.
    #[serde(default)]
    pub unknown: u64,
    /// The rest: metadata, the audit trail, and whatever else is on the file system.
    pub other: u64,
}

/// A repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepoUsageDocument {
    /// Its name.
    pub name: String,
    /// What no other repository has.
    pub bytes: u64,
    /// How many tags it has.
    pub tags: u64,
}
