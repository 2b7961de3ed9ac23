//! Scrub progress and results.
//!
//! Nodes also store these types on disk and send them to each other, so fields can only be added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

/// The scrub status of the cluster, returned by `GET scrub` and `POST scrub`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScrubStatus {
    /// All members, ordered by name.
    pub members: Vec<MemberScrubStatus>,
    /// The number of blobs that no member has. A pass does not report blobs that were lost before it started.
    #[serde(default)]
    pub lost: u64,
}

/// The scrub status of one member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberScrubStatus {
    /// The member's node ID.
    pub id: String,
    /// The member's name.
    pub name: String,
    /// The member's passes. Null if it is unreachable or does not support scrubbing.
    pub passes: Option<ScrubPasses>,
    /// Whether the member runs a version that does not support scrubbing.
    pub too_old: bool,
}

/// The scrub passes of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScrubPasses {
    /// The running pass, if any.
    pub running: Option<ScrubPass>,
    /// The last pass that ended.
    pub last: Option<ScrubPass>,
    /// If `last` was aborted, the end time of the last complete pass, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub completed_at_ms: Option<u64>,
}

impl ScrubPasses {
    /// Returns the number of the latest pass.
    pub fn number(&self) -> u64 {
        self.running.as_ref().or(self.last.as_ref()).map_or(0, |pass| pass.number)
    }

    /// Returns the end time of the last pass that was not aborted, in milliseconds since the Unix epoch.
    pub fn completed_at(&self) -> Option<u64> {
        self.last.as_ref().and_then(|last| if last.aborted { self.completed_at_ms } else { last.ended_at_ms })
    }
}

/// One scrub of all data on a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScrubPass {
    /// The sequence number of the pass on its node.
    pub number: u64,
    /// Whether an administrator requested the pass.
    pub asked: bool,
    /// The start time, in milliseconds since the Unix epoch.
    pub began_at_ms: u64,
    /// The end time, in milliseconds since the Unix epoch. Null while the pass is running.
    pub ended_at_ms: Option<u64>,
    /// The result of the metadata check. Null until that check has run.
    pub state: Option<StateReport>,
    /// A description of the corruption found in the Raft log, if any.
    pub corrupt_log: Option<String>,
    /// The last blob checked. Blobs are checked in the order of their hex digits.
    pub after: Option<Digest>,
    /// The number of blobs read.
    pub blobs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The total size of all blobs on the node, in bytes.
    pub total_bytes: u64,
    /// The number of corrupt or missing blobs.
    pub damaged: u64,
    /// The first 1,000 corrupt or missing blobs.
    pub damage: Vec<CorruptBlob>,
    /// The number of files and directories that could not be checked.
    pub unchecked: u64,
    /// The error of the first file or directory that could not be checked.
    pub error: Option<String>,
    /// The number of failed reads, including those that succeeded on a retry or after repair replaced the file.
    pub read_errors: u64,
    /// Whether the pass stopped after several consecutive unreadable files. The remaining files were not checked.
    pub aborted: bool,
}

/// A blob that the scrub found corrupt or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CorruptBlob {
    /// The blob's digest.
    pub digest: Digest,
    /// The state of its repair when the pass ended.
    pub outcome: RepairOutcome,
}

/// The state of the repair of a corrupt or missing blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RepairOutcome {
    /// The blob was restored from another node's replica.
    Healed,
    /// The node does not need the blob, because it was only cached or belongs to other nodes.
    NotNeeded,
    /// The blob has not been fetched from another node yet.
    Waiting,
    /// No member has the blob.
    Lost,
}

/// The result of a node's metadata check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StateReport {
    /// The summary of the result.
    pub verdict: MetadataCondition,
    /// Whether the node's own metadata is corrupt.
    pub damaged: bool,
    /// A description of the finding. Empty if there is none.
    pub why: String,
}

/// How a node's metadata compares with the other nodes'.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MetadataCondition {
    /// No problem is known. After a check, the metadata is intact and matches the majority's.
    #[default]
    Sound,
    /// The metadata is intact, but too few voters responded to compare it.
    NotCompared,
    /// The metadata differed from the majority's and was resynced.
    Replaced,
    /// The metadata differs from the majority's and will be resynced.
    Differs,
    /// The metadata differs from the majority's although it was resynced before.
    DiffersAgain,
    /// Some node's metadata is corrupt or differs, and no majority agrees on the correct metadata.
    NoMajority,
}

/// The remedy while a node resyncs its metadata. It must not change, because other members recognize it by its text.
pub const RESYNC_REMEDY: &str = "nothing while the node resyncs its metadata; if this persists, see its log";

impl StateReport {
    /// Returns whether the node rejects client requests.
    pub fn rejects_clients(&self) -> bool {
        matches!(self.verdict, MetadataCondition::Differs | MetadataCondition::DiffersAgain)
    }

    /// Returns the problem, as a phrase that follows the node's name, and its remedy.
    pub fn problem(&self) -> Option<(String, &'static str)> {
        let (what, remedy) = match self.verdict {
            MetadataCondition::Sound | MetadataCondition::NotCompared | MetadataCondition::Replaced => {
                return None;
            }
            MetadataCondition::Differs => {
                ("rejects client requests, because its metadata differs from the majority's", RESYNC_REMEDY)
            }
            MetadataCondition::DiffersAgain => (
                "rejects client requests, because its metadata differs from the majority's for the second time",
                "replace its disk or host: add a node if needed for capacity, then drain this one; see docs/operations/scrub.md",
            ),
            MetadataCondition::NoMajority => (
                "found no majority with intact and identical metadata, so no metadata was replaced",
                "start or upgrade any missing voters; otherwise see docs/operations/scrub.md",
            ),
        };
        Some((format!("{what} ({})", self.why), remedy))
    }
}
