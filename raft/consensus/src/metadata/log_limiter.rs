//! Rate-limits the log lines caused by peer requests.
//!
//! Each peer causes at most one line per topic in each [`PERIOD`]. The next line reports how many were
//! suppressed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use trow_raft_types::NodeId;

/// The minimum interval between two lines for the same peer and topic.
const PERIOD: Duration = Duration::from_secs(10);
/// The maximum number of distinct lines per period, which bounds memory. Further lines are suppressed.
const MAX_LINES: usize = 1024;

/// A rate limiter that tracks the latest log line for each peer and topic.
#[derive(Default)]
pub(super) struct LogLimiter(Mutex<BTreeMap<(NodeId, LogTopic), Line>>);

/// The topic of a rate-limited log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogTopic {
    /// The peer sent a request that no correct member would send.
    InvalidRequest,
    /// The peer sent a request on behalf of another node.
    Impersonation,
    /// The peer has this node's own identity.
    DuplicateIdentity,
    /// The peer was removed from the cluster.
    Removed,
    /// The peer is not a member.
    NonMember,
    /// The peer's snapshot was rejected.
    SnapshotRejected,
    /// The peer's snapshot superseded another transfer.
    SnapshotSuperseded,
}

struct Line {
    at: Instant,
    /// The number of lines suppressed since `at`.
    suppressed: u64,
}

impl LogLimiter {
    /// Returns the number of lines suppressed since the last one, or `None` if this one must be suppressed too.
    pub(super) fn allow(&self, peer: NodeId, about: LogTopic) -> Option<u64> {
        self.allow_at(peer, about, Instant::now())
    }

    fn allow_at(&self, peer: NodeId, about: LogTopic, now: Instant) -> Option<u64> {
        let mut lines = self.0.lock();
        let recent = |line: &Line| now.saturating_duration_since(line.at) < PERIOD;
        if let Some(last) = lines.get_mut(&(peer, about)).filter(|last| recent(last)) {
            last.suppressed += 1;
            return None;
        }
        let left_out = lines.remove(&(peer, about)).map_or(0, |last| last.suppressed);
        if lines.len() >= MAX_LINES {
            lines.retain(|_, line| recent(line));
        }
        if lines.len() >= MAX_LINES {
            return None;
        }
        lines.insert((peer, about), Line { at: now, suppressed: 0 });
        Some(left_out)
    }
}

#[cfg(test)]
mod tests;
