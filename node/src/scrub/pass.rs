//! Passes of the scrub, as they are kept on disk, told to other nodes, and printed. Fields are only ever added.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

use super::state::StateReport;

/// An aborted pass is repeated this long after it began, at the latest.
const AFTER_ABORT: Duration = Duration::from_secs(3600);

/// The passes of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Passes {
    /// The one that is under way.
    pub running: Option<Pass>,
    /// The last one that came to its end.
    pub last: Option<Pass>,
    /// When the last pass ended that was not aborted, if `last` was. In ms since 1970.
    #[serde(default)]
    pub completed_at_ms: Option<u64>,
}

/// One reading of everything that a node keeps.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// Which one.
    pub digest: Digest,
    /// What had become of it when the pass ended.
    pub outcome: Outcome,
}

/// What became of a damaged blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

impl Passes {
    /// The number of the latest pass.
    pub fn number(&self) -> u64 {
        self.running.as_ref().or(self.last.as_ref()).map_or(0, |pass| pass.number)
    }

    /// When the last pass ended that was not aborted, in ms since 1970.
    pub(super) fn completed_at(&self) -> Option<u64> {
        self.last.as_ref().and_then(|last| if last.aborted { self.completed_at_ms } else { last.ended_at_ms })
    }

    /// Begins a pass if none runs. One that is `asked` for also takes the place of one that began by itself, which may
    /// have read its first blobs weeks ago.
    pub(super) fn begin(&mut self, asked: bool) {
        if self.running.as_ref().is_none_or(|running| asked && !running.asked) {
            let number = self.number().wrapping_add(1);
            self.running = Some(Pass { number, asked, began_at_ms: now_ms(), ..Pass::default() });
        }
    }

    /// Changes the pass of this number, if it still runs.
    pub(super) fn note(&mut self, number: u64, change: impl FnOnce(&mut Pass)) {
        if let Some(pass) = self.running.as_mut().filter(|pass| pass.number == number) {
            change(pass);
        }
    }

    /// Ends the pass of this number, if it still runs.
    pub(super) fn end(&mut self, number: u64) {
        if let Some(pass) = self.running.take_if(|pass| pass.number == number) {
            let Pass { blobs, bytes, damaged, unchecked, .. } = pass;
            match pass.aborted {
                true => tracing::error!(
                    blobs,
                    bytes,
                    damaged,
                    unchecked,
                    "scrub aborted after repeated read errors"
                ),
                false => {
                    tracing::info!(blobs, bytes, damaged, unchecked, "blob scrub finished")
                }
            }
            self.completed_at_ms = self.completed_at().filter(|_| pass.aborted);
            self.last = Some(Pass { ended_at_ms: Some(now_ms()), after: None, ..pass });
        }
    }
}

impl Pass {
    /// In how long the next pass is due: at once if this one began in the future, by a clock that was wrong.
    pub(super) fn next_in(&self, interval: Duration, now_ms: u64) -> Duration {
        let interval = if self.aborted { interval.min(AFTER_ABORT) } else { interval };
        let age = now_ms.checked_sub(self.began_at_ms).map(Duration::from_millis);
        age.map_or(Duration::ZERO, |age| interval.saturating_sub(age))
    }
}

pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}
