//! The schema of the replication policy.

use std::collections::BTreeMap;

use schemars::JsonSchema;

use super::{List, Version};

/// Copies or migrates images from other registries.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct ReplicationPolicy {
    version: Version,
    /// Rules, by name.
    rules: Option<BTreeMap<String, ReplicationRule>>,
}

/// Copies repositories from one remote.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct ReplicationRule {
    /// With migrate, Trow also serves the images that it has not copied yet.
    #[schemars(extend("enum" = ["copy", "migrate"]))]
    mode: String,
    /// Name of a remote in the nodes' settings.
    from: String,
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
    /// Interval between passes. Default: 1h.
    every: Option<String>,
    /// Lag at which the rule counts as stalled. Default: three intervals.
    max_lag: Option<String>,
    /// Whether the rule may list the source's repositories. Default: true.
    catalog: Option<bool>,
    /// Pause the rule. Default: false.
    paused: Option<bool>,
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
