//! Scrub progress and results.
//!
//! Nodes also store these types on disk and send them to each other, so fields can only be added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

/// `GET scrub` and `POST scrub` of the administration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScrubDocument {
    /// All members, by name.
    pub members: Vec<MemberPasses>,
    /// Blobs that no member has. A pass does not come across those that were lost before it.
    #[serde(default)]
    pub lost: u64,
}

/// What one member answered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberPasses {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Null if it does not answer, or has no scrub.
    pub passes: Option<Passes>,
    /// Whether it runs a version that has no scrub.
    pub too_old: bool,
}

/// The passes of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Passes {
    /// The one that is under way.
    pub running: Option<Pass>,
    /// The last one that came to its end.
    pub last: Option<Pass>,
    /// When the last pass ended that was not aborted, if `last` was. In ms since 1970.
    #[serde(default)]
    pub completed_at_ms: Option<u64>,
}

impl Passes {
    /// The number of the latest pass.
    pub fn number(&self) -> u64 {
        self.running.as_ref().or(self.last.as_ref()).map_or(0, |pass| pass.number)
    }

    /// When the last pass ended that was not aborted, in ms since 1970.
    pub fn completed_at(&self) -> Option<u64> {
        self.last.as_ref().and_then(|last| if last.aborted { self.completed_at_ms } else { last.ended_at_ms })
    }
}

/// One reading of everything that a node keeps.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Pass {
    /// Counts the passes of the node.
    pub number: u64,
    /// Whether an administrator asked for it.
    pub asked: bool,
    /// When it began, in ms since 1970.
    pub began_at_ms: u64,
    /// When it ended.
    pub ended_at_ms: Option<u64>,
    /// What it found in the metadata, once it has looked.
    pub state: Option<StateReport>,
    /// What it found corrupt in the Raft log.
    pub corrupt_log: Option<String>,
    /// The blob that was checked last. Blobs are checked in the order of their hex digits.
    pub after: Option<Digest>,
    /// How many blobs were read.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The bytes of all blobs on the node.
    pub total_bytes: u64,
    /// How many blobs were damaged.
    pub damaged: u64,
    /// The first of them.
    pub damage: Vec<Damage>,
    /// How many files and directories could not be checked.
    pub unchecked: u64,
    /// Why the first of them could not.
    pub error: Option<String>,
    /// How many reads failed, including those that succeeded on a retry or after repair had replaced the file.
    pub read_errors: u64,
    /// Whether it stopped after several consecutive files could not be read. The remaining files were not checked.
    pub aborted: bool,
}

/// A blob that was put aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Damage {
    /// Which one.
    pub digest: Digest,
    /// What had become of it when the pass ended.
    pub outcome: Outcome,
}

/// What became of a damaged blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Another node gave its copy.
    Healed,
    /// The node need not have it: it was only cached, or belongs to other nodes.
    NotNeeded,
    /// No node has given it yet.
    Waiting,
    /// No member has it.
    Lost,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StateReport {
    /// In a word.
    pub verdict: Verdict,
    /// Whether the node's own rows are damaged.
    pub damaged: bool,
    /// What was found; empty if nothing was.
    pub why: String,
}

/// How a node's state stands to the others'.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Nothing is known against it. After a check: it is whole, and that of a majority.
    #[default]
    Sound,
    /// It is whole, and too few voters answered to compare it.
    NotCompared,
    /// It differed, and was fetched anew.
    Replaced,
    /// It differs, and is to be fetched anew.
    Differs,
    /// It differs although it was fetched anew before.
    DiffersAgain,
    /// Some state is wrong, and no majority says what is right.
    NoMajority,
}

impl StateReport {
    /// Whether the node answers no client.
    pub fn refuses_clients(&self) -> bool {
        matches!(self.verdict, Verdict::Differs | Verdict::DiffersAgain)
    }

    /// What is wrong, to follow the node's name, and what to do.
    pub fn problem(&self) -> Option<(String, &'static str)> {
        let (what, remedy) = match self.verdict {
            Verdict::Sound | Verdict::NotCompared | Verdict::Replaced => return None,
            Verdict::Differs => (
                "rejects client requests, because its metadata differs from the majority's",
                "nothing while the node resyncs its metadata; if this persists, see its log",
            ),
            Verdict::DiffersAgain => (
                "rejects client requests, because its metadata differs from the majority's for the second time",
                "replace its disk or host: add a node if needed for capacity, then drain this one; see docs/operations/scrub.md",
            ),
            Verdict::NoMajority => (
                "found no majority with intact and identical metadata, so no metadata was replaced",
                "start or upgrade any missing voters; otherwise see docs/operations/scrub.md",
            ),
        };
        Some((format!("{what} ({})", self.why), remedy))
    }
}
