//! The parts of its status that a node reports about itself.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The write latency at which a slow disk counts as stalled.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);
/// The kind of problem of a node that abstains from elections.
pub const LOG_INCOMPLETE: &str = "log_incomplete";

/// The kind of problem of a node that has committed entries which the leader lacks.
pub const LOG_DIVERGED: &str = "log_diverged";

/// A condition on a node that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeProblem {
    /// A stable name for programs and metric labels, such as `second_cluster`.
    pub kind: String,
    /// A description of the problem, as a phrase that follows the node's name.
    pub text: String,
    /// The recommended action.
    pub remedy: String,
}

/// The number of inodes kept free, which the node needs to start and to receive the metadata.
pub const RESERVED_INODES: u64 = 128;

/// The status of a node's scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerScrub {
    /// The time at which the last pass ended, in milliseconds since the Unix epoch.
    pub ended_at_ms: Option<u64>,
    /// The duration of a pass at the configured rate, in milliseconds, if it exceeds the scrub interval.
    pub too_slow_ms: Option<u64>,
    /// The problem with the node's metadata store, as a phrase that follows the node's name.
    pub problem: Option<String>,
    /// The recommended action for that problem.
    pub remedy: Option<String>,
}

/// The inode usage of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerInodes {
    /// The total number of inodes.
    pub total: u64,
    /// The number of free inodes.
    pub free: u64,
}

/// The speed of a node's disk, as measured by that node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerSpeed {
    /// The latency of a Raft log write, in microseconds.
    pub write_us: u64,
    /// Whether the disk is, or just was, much slower than the disks of a majority of the nodes.
    pub behind: bool,
    /// Whether the disk has been behind for several seconds.
    pub slow: bool,
}

impl PeerSpeed {
    /// Returns whether the disk is too slow for the node to serve clients.
    pub fn has_stalled(self) -> bool {
        self.slow && Duration::from_micros(self.write_us) >= STALL_THRESHOLD
    }
}
