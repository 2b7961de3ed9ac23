//! The parts of its status that a node reports about itself.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A slow disk that takes so long for one write has stalled.
const STALLED: Duration = Duration::from_secs(5);
/// The kind of problem of a node that abstains from elections.
pub const LOG_INCOMPLETE: &str = "log_incomplete";

/// The kind of problem of a node that has committed entries which the leader lacks.
pub const LOG_DIVERGED: &str = "log_diverged";

/// One condition, as the status shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeProblem {
    /// A stable name for programs and metric labels, such as `second_cluster`.
    pub kind: String,
    /// What is wrong. The status puts the node's name before it.
    pub text: String,
    /// What to do about it.
    pub remedy: String,
}

/// Blobs leave so many inodes free: the node needs some to start and to receive the metadata.
pub const INODES_KEPT: u64 = 128;

/// How a node's scrub is doing. Administrators get it as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerScrub {
    /// When its last pass ended, in ms since 1970.
    pub ended_at_ms: Option<u64>,
    /// How long a pass takes at its rate, if that is longer than its interval.
    pub too_slow_ms: Option<u64>,
    /// What is wrong with its state, to follow its name.
    pub problem: Option<String>,
    /// What to do about that.
    pub remedy: Option<String>,
}

/// The inodes of a file system. Administrators get this as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerInodes {
    /// How many it has.
    pub total: u64,
    /// How many are free.
    pub free: u64,
}

/// How fast a node's disk is, as the node itself judges. Administrators get this as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerSpeed {
    /// How long a write of its log takes, in microseconds.
    pub write_us: u64,
    /// It is much slower than those of a majority, or was a moment ago.
    pub behind: bool,
    /// It has been so for seconds.
    pub slow: bool,
}

impl PeerSpeed {
    /// Whether the disk is so slow that the node is of no use to clients.
    pub fn has_stalled(self) -> bool {
        self.slow && Duration::from_micros(self.write_us) >= STALLED
    }
}
