//! The schema of the replication policy.

use std::collections::BTreeMap;

use schemars::JsonSchema;

use super::{List, Version};

/// Copies or migrates images from other registries, or pushes them there.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct ReplicationPolicy {
    version: Version,
    /// Rules, by name.
    rules: Option<BTreeMap<String, ReplicationRule>>,
}

/// Copies repositories from or to one remote.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct ReplicationRule {
    /// With migrate, Trow also serves the images that it has not copied yet. With secondary, it is a read-only copy of
    /// another Trow cluster, which cannot be declared.
    #[schemars(extend("enum" = ["copy", "migrate", "secondary"]))]
    mode: String,
    /// Name of the remote to copy from, as in the nodes' settings. A rule has either this or `to`.
    from: Option<String>,
    /// Name of the remote to push to. Only with copy.
    to: Option<String>,
    /// Repository patterns at the source. Default: all.
    repos: Option<List<String>>,
    /// Tag patterns to copy. Only with copy. Default: all.
    tags: Option<List<String>>,
    /// Tag patterns to leave out. Only with copy.
    except: Option<List<String>>,
    /// Copy only this many of the highest versions. Only with copy.
    #[schemars(range(min = 1))]
    highest: Option<u64>,
    prefix: Option<Prefix>,
    /// Interval between passes. Default: 1h, or 30s with secondary.
    every: Option<String>,
    /// Lag at which the rule counts as stalled. Default: three intervals, and at least 5min with secondary.
    max_lag: Option<String>,
    /// Whether the rule may list the source's repositories. Default: true.
    catalog: Option<bool>,
    /// Pause the rule. Default: false.
    paused: Option<bool>,
    /// A pass that finds more deletions than this applies none. Only with secondary. Default: 1000.
    max_deletes: Option<u64>,
}

/// Replaces the leading components of repository names.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Prefix {
    /// Components to remove.
    source: Option<String>,
    /// Components to add.
    target: Option<String>,
}
