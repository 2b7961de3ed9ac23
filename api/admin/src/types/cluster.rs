//! The documents that say how the cluster is: the verdict, and where the copies are.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a status amounts to.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct VerdictDocument {
    /// From the best to the worst: `healthy`, `too few nodes`, `counting`, `changing`, `repairing`, `degraded`, `data lost`,
    /// `no quorum` or `not born`.
    pub severity: String,
    /// The worst that was found, and what to do about it.
    pub headline: String,
    /// Everything that was found.
    pub findings: Vec<String>,
    /// What to do, in order.
    pub todo: Vec<TodoDocument>,
    /// How many more nodes may fail now, with a quorum and a copy of every blob left.
    pub spare: u64,
    /// In how long the missing copies are made; null when there are none, or that is not known.
    pub settled_in_ms: Option<u64>,
}

/// A piece of advice.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TodoDocument {
    /// Its words, with what is typed between backticks.
    pub text: String,
    /// The command in it.
    pub command: Option<String>,
}

/// `GET partitions`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlacementDocument {
    /// How many partitions there are.
    pub total: usize,
    /// The replication factor.
    pub rf: u32,
    /// All members, by name.
    pub nodes: Vec<NodePartitionsDocument>,
    /// Whether this node knows of no quorum.
    pub stale: bool,
}

/// The partitions of one member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodePartitionsDocument {
    /// Its name.
    pub node: String,
    /// Its id.
    pub id: String,
    /// One of the letters below for each partition.
    pub state: String,
}

/// The node has the partition, as its owner or until the owners have it.
pub const HAS: u8 = b'h';
/// It owns the partition, and is copying it.
pub const COPYING: u8 = b'c';
/// This copy is missing, since the node does not answer.
pub const MISSING: u8 = b'm';
/// The partition is not its own.
pub const NOT_ITS_OWN: u8 = b'.';
