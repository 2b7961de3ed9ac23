//! Limits how many log lines the requests of a peer can cause.
//!
//! A peer causes at most one line about the same thing in each [`PERIOD`]. The next line says how many were
//! left out.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use trow_raft_types::NodeId;

/// The time between two lines about the same.
const PERIOD: Duration = Duration::from_secs(10);
/// Different lines in one period, which bounds the memory. What comes after them is left out.
const MOST: usize = 1024;

/// The latest lines, by peer and subject.
#[derive(Default)]
pub(super) struct Complaints(Mutex<BTreeMap<(NodeId, About), Line>>);

/// What a line is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum About {
    /// It sent what no healthy member sends.
    Forged,
    /// It used another node's name.
    Name,
    /// It has this node's own identity.
    Identity,
    /// It was removed.
    Removed,
    /// It is no member.
    Stranger,
    /// It sent a snapshot that cannot be taken.
    Snapshot,
    /// Its snapshot replaced another.
    Turn,
}

struct Line {
    at: Instant,
    /// Lines about the same since then.
    left_out: u64,
}

impl Complaints {
    /// Whether a line may be written now: how many were left out since the last one about the same.
    pub(super) fn due(&self, peer: NodeId, about: About) -> Option<u64> {
        self.due_at(peer, about, Instant::now())
    }

    fn due_at(&self, peer: NodeId, about: About, now: Instant) -> Option<u64> {
        let mut lines = self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let recent = |line: &Line| now.saturating_duration_since(line.at) < PERIOD;
        if let Some(last) = lines.get_mut(&(peer, about)).filter(|last| recent(last)) {
            last.left_out += 1;
            return None;
        }
        let left_out = lines.remove(&(peer, about)).map_or(0, |last| last.left_out);
        if lines.len() >= MOST {
            lines.retain(|_, line| recent(line));
        }
        if lines.len() >= MOST {
            return None;
        }
        lines.insert((peer, about), Line { at: now, left_out: 0 });
        Some(left_out)
    }
}

#[cfg(test)]
mod tests;
