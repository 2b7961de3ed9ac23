//! Types for the health summary and partition placement.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::finding::{Finding, RecommendedAction, Severity};

/// A summary of the cluster's health.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct HealthSummary {
    /// From best to worst: `healthy`, `too few nodes`, `counting`, `changing`, `repairing`, `degraded`,
    /// `data lost`, `no quorum` or `not born`.
    #[schemars(with = "String")]
    pub severity: Severity,
    /// The most severe finding and its recommended action.
    pub headline: String,
    /// The descriptions of all findings.
    pub findings: Vec<String>,
    /// The same findings, each with its kind, severity and action. Empty from a node of an earlier version.
    #[serde(default)]
    pub details: Vec<Finding>,
    /// The recommended actions, in order.
    pub todo: Vec<RecommendedAction>,
    /// The number of further node failures that would leave a quorum and a replica of every blob.
    pub spare: u64,
    /// Milliseconds until missing replicas are rebuilt. Null if none are missing or there is no estimate.
    pub settled_in_ms: Option<u64>,
}

/// The response to `GET partitions`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PartitionPlacement {
    /// The number of partitions.
    pub total: usize,
    /// The replication factor.
    pub rf: u32,
    /// All members, sorted by name.
    pub nodes: Vec<NodePartitions>,
    /// Whether the response may be outdated because this node sees no quorum.
    pub stale: bool,
}

/// The partitions of one member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodePartitions {
    /// The node name.
    pub node: String,
    /// The node ID.
    pub id: String,
    /// One character per partition: `h` (stored), `c` (copying), `m` (missing, because the node is unreachable)
    /// or `.` (not assigned).
    pub state: String,
}

/// The node stores the partition, as an owner or until the owners do.
pub const STORED: u8 = b'h';
/// The node owns the partition and is copying it.
pub const COPYING: u8 = b'c';
/// The replica is missing because the node is unreachable.
pub const MISSING: u8 = b'm';
/// The partition is not assigned to the node.
pub const NOT_ASSIGNED: u8 = b'.';
