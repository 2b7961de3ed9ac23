//! The schema of the retention policy.

use schemars::JsonSchema;

use super::{List, Version};

/// Deletes old images, and sets quotas.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RetentionPolicy {
    version: Version,
    /// Whether the rules delete images, or only plan deletions. Default: plan.
    #[schemars(extend("enum" = ["plan", "delete", null]))]
    mode: Option<String>,
    /// Images to delete.
    delete: Option<List<DeleteRule>>,
    /// Images that no rule deletes.
    keep: Option<List<KeepRule>>,
    /// Quotas.
    limits: Option<List<Quota>>,
    /// Callers whose pulls do not count as use.
    ignore_pulls_by: Option<List<String>>,
}

/// Selects images to delete. Requires tags, untagged or buildCache.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
struct DeleteRule {
    /// Repository patterns, such as team/**.
    repos: List<String>,
    /// Tag patterns, such as pr-*.
    tags: Option<List<String>>,
    /// Select untagged manifests.
    untagged: Option<bool>,
    /// Select only build caches.
    build_cache: Option<bool>,
    unless: Option<Unless>,
    /// Time between the selection of an image and its deletion. Default: 7d.
    notice: Option<String>,
}

/// Keeps an image that meets any of these conditions.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Unless {
    /// It is among this many newest images.
    newest: Option<u64>,
    /// It was pushed within this time, such as 14d.
    pushed: Option<String>,
    /// It was pulled within this time.
    pulled: Option<String>,
    /// It is among the newest images that fit into this size, such as 50GiB.
    size: Option<String>,
}

/// Protects images from all rules.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct KeepRule {
    /// Repository patterns. Default: all.
    repos: Option<List<String>>,
    /// Tag patterns. Default: all images.
    tags: Option<List<String>>,
}

/// Limits the size of repositories.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Quota {
    /// Patterns of the repositories that share the quota.
    repos: List<String>,
    /// Size, such as 50GiB.
    size: String,
}
