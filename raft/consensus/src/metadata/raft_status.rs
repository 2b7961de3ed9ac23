//! The current status of the local Raft node: leader, vote, commit index and membership.

use std::collections::BTreeSet;

use openraft::async_runtime::WatchReceiver;
use trow_raft_types::NodeId;

use crate::Raft;
use crate::types::{LogId, Vote};
use crate::validation::UnsupportedEntries;

/// A reader for the status that openraft publishes. Clones share it.
#[derive(Clone)]
pub(super) struct RaftStatus(Raft);

/// The position of unsupported entries from the leader, relative to this node's log.
pub(super) enum EntryPosition {
    /// They directly continue the log, which cannot advance without them.
    Next,
    /// Earlier entries are missing too.
    AfterGap,
}

impl RaftStatus {
    pub(super) fn new(raft: Raft) -> RaftStatus {
        RaftStatus(raft)
    }

    /// Returns the last known leader, which may have failed since.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.0.metrics().borrow_watched().current_leader.map(NodeId)
    }

    /// Waits until Raft reports a leader other than `leader`.
    pub(super) async fn leader_replaced(&self, leader: NodeId) {
        // Server metrics change less often than the full metrics.
        let mut metrics = self.0.server_metrics();
        loop {
            if metrics.borrow_watched().current_leader.is_some_and(|now| now != leader.0) {
                return;
            }
            if metrics.changed().await.is_err() {
                // Raft has stopped. The caller's own deadline ends the wait.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the current leader and its vote.
    pub(super) fn leader_and_vote(&self) -> Option<(NodeId, Vote)> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.map(|leader| (NodeId(leader), metrics.vote))
    }

    pub(super) fn term(&self) -> u64 {
        self.0.metrics().borrow_watched().current_term
    }

    /// Returns this node's current vote.
    pub(super) fn vote(&self) -> Vote {
        self.0.metrics().borrow_watched().vote
    }

    /// Returns whether Raft would accept a leader with `vote`. It rejects stale leaders.
    pub(super) fn accepts(&self, vote: &Vote) -> bool {
        *vote >= self.vote()
    }

    /// Returns the last entry that this node knows to be committed.
    pub(super) fn last_committed(&self) -> Option<LogId> {
        self.0.metrics().borrow_watched().local_committed
    }

    /// Like [`RaftStatus::last_committed`], but returns `None` unless Raft [accepts](RaftStatus::accepts) `vote`.
    ///
    /// Both values are read atomically. Otherwise, a leader that is being deposed could appear to contradict
    /// entries committed by its successor.
    pub(super) fn committed_under(&self, vote: &Vote) -> Option<Option<LogId>> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        (*vote >= metrics.vote).then_some(metrics.local_committed)
    }

    /// Returns the position of the unsupported entries, if `peer` is the current leader.
    pub(super) fn position_of(&self, peer: NodeId, newer: &UnsupportedEntries) -> Option<EntryPosition> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        let (vote, committed, last) = (metrics.vote, metrics.local_committed, metrics.last_log_index);
        if metrics.current_leader != Some(peer.0) {
            None
        } else if newer.continues_log(&vote, committed, last) {
            Some(EntryPosition::Next)
        } else {
            newer.is_after_gap(&vote, last).then_some(EntryPosition::AfterGap)
        }
    }

    /// Returns the voters in the latest locally known membership, including both configurations during a change.
    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.0.voter_ids().map(NodeId).collect()
    }

    /// Returns whether `node` is a voter or a learner.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.0.voter_ids().chain(self.0.learner_ids()).any(|id| id == node.0)
    }

    /// Returns all voters and learners.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.0.voter_ids().chain(self.0.learner_ids()).map(NodeId).collect()
    }
}
