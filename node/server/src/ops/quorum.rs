//! Whether this node reaches a quorum, and whether the other nodes have one without it.
//!
//! Only a confirmed read counts as reaching a quorum. A node can receive the leader's heartbeats, and still be unable
//! to send it a request.
//!
//! **Invariant:** a node is cut off only while it has fresh evidence of a quorum elsewhere. So when the whole cluster
//! has no quorum, every node stays ready.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of consecutive failed reads after which the quorum counts as lost. They outlast an election, and any
/// report from another node that predates a loss of the whole cluster's quorum.
const FAILURES_UNTIL_LOST: u32 = 2;
/// How long a confirmed read is reported to other nodes.
const CONFIRMATION_TTL: Duration = Duration::from_millis(2500);
/// How long evidence of a quorum elsewhere is fresh.
const EVIDENCE_TTL: Duration = Duration::from_secs(6);

/// This node's access to a quorum. Clones share the state.
#[derive(Clone, Default)]
pub struct QuorumAccess(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    confirmed_at: Option<Instant>,
    /// The number of reads that have failed since.
    failures: u32,
    elsewhere_at: Option<Instant>,
}

impl State {
    fn is_lost(&self) -> bool {
        self.confirmed_at.is_none() || self.failures >= FAILURES_UNTIL_LOST
    }
}

impl QuorumAccess {
    /// Records whether a quorum confirmed a read.
    pub fn record_read(&self, is_confirmed: bool) {
        let mut state = self.0.lock();
        match is_confirmed {
            true => *state = State { confirmed_at: Some(Instant::now()), ..State::default() },
            false => state.failures = state.failures.saturating_add(1),
        }
    }

    /// Records evidence that other nodes have a quorum now.
    pub fn record_quorum_elsewhere(&self) {
        let mut state = self.0.lock();
        state.elsewhere_at = state.is_lost().then(Instant::now);
    }

    /// Returns whether a quorum has ever confirmed a read by this process, which shows that it is part of its cluster.
    pub fn was_ever_confirmed(&self) -> bool {
        self.0.lock().confirmed_at.is_some()
    }

    /// Returns whether a quorum has just confirmed a read.
    pub fn is_confirmed(&self) -> bool {
        self.0.lock().confirmed_at.is_some_and(|at| at.elapsed() < CONFIRMATION_TTL)
    }

    /// Returns whether this node has not reached a quorum for longer than an election takes, or since it started.
    pub fn is_lost(&self) -> bool {
        self.0.lock().is_lost()
    }

    /// Returns whether this node cannot reach a quorum that other nodes have.
    pub fn is_cut_off(&self) -> bool {
        let state = self.0.lock();
        state.failures > 0 && state.elsewhere_at.is_some_and(|at| at.elapsed() < EVIDENCE_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(reads: &[bool]) -> QuorumAccess {
        let access = QuorumAccess::default();
        reads.iter().for_each(|is_confirmed| access.record_read(*is_confirmed));
        access
    }

    #[test]
    fn evidence_counts_only_once_the_quorum_is_lost() {
        for (reads, is_cut_off) in [
            (&[][..], false),
            (&[false], true),
            (&[true, false], false),
            (&[true, false, false], true),
            (&[true, false, false, true], false),
        ] {
            let access = after(reads);
            assert!(!access.is_cut_off(), "{reads:?} without evidence");
            access.record_quorum_elsewhere();
            assert_eq!(access.is_cut_off(), is_cut_off, "{reads:?}");
        }
        let access = after(&[true, false]);
        access.record_quorum_elsewhere();
        access.record_read(false);
        assert!(!access.is_cut_off(), "that report may predate the loss of the cluster's quorum");
    }

    #[test]
    fn a_node_is_no_longer_cut_off_once_its_evidence_is_stale() {
        let access = after(&[true, false, false]);
        access.0.lock().elsewhere_at = Instant::now().checked_sub(EVIDENCE_TTL);
        assert!(!access.is_cut_off() && access.is_lost());
    }
}
