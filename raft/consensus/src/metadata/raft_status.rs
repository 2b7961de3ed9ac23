//! What consensus on this node knows at this moment: leader, vote, commits and members.

use std::collections::BTreeSet;

use openraft::async_runtime::WatchReceiver;
use trow_raft_types::NodeId;

use crate::Raft;
use crate::incoming::Newer;
use crate::types::{LogId, Vote};

/// Reads the status that openraft publishes. Clones share it.
#[derive(Clone)]
pub(super) struct RaftStatus(Raft);

/// Where entries of a newer version belong that the leader sends.
pub(super) enum Place {
    /// They come next in this node's log, which cannot go on without them.
    Next,
    /// Entries before them are missing here as well.
    AfterGap,
}

impl RaftStatus {
    pub(super) fn new(raft: Raft) -> RaftStatus {
        RaftStatus(raft)
    }

    /// Whom consensus takes for the leader. It may have died since.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.0.metrics().borrow_watched().current_leader.map(NodeId)
    }

    /// Waits until consensus knows another leader than `leader`.
    pub(super) async fn leader_replaced(&self, leader: NodeId) {
        // These change with the leader, and not with every entry.
        let mut metrics = self.0.server_metrics();
        loop {
            if metrics.borrow_watched().current_leader.is_some_and(|now| now != leader.0) {
                return;
            }
            if metrics.changed().await.is_err() {
                // Consensus ended; the caller's own deadline ends the wait.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The leader that this node follows, with its vote.
    pub(super) fn followed(&self) -> Option<(NodeId, Vote)> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.map(|leader| (NodeId(leader), metrics.vote))
    }

    pub(super) fn term(&self) -> u64 {
        self.0.metrics().borrow_watched().current_term
    }

    /// The vote that this node has given.
    pub(super) fn vote(&self) -> Vote {
        self.0.metrics().borrow_watched().vote
    }

    /// Whether consensus would follow a leader with this vote. It turns down leaders of the past.
    pub(super) fn accepts(&self, vote: &Vote) -> bool {
        *vote >= self.vote()
    }

    /// The last entry that is known here to be committed.
    pub(super) fn last_committed(&self) -> Option<LogId> {
        self.0.metrics().borrow_watched().local_committed
    }

    /// As [`RaftStatus::last_committed`], if consensus [accepts](RaftStatus::accepts) the vote.
    ///
    /// Both are read at the same moment. Otherwise a leader that is just being replaced could seem to
    /// contradict what its successor has committed.
    pub(super) fn committed_under(&self, vote: &Vote) -> Option<Option<LogId>> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        (*vote >= metrics.vote).then_some(metrics.local_committed)
    }

    /// Where entries of a newer version belong, if `peer` is the leader that this node follows.
    pub(super) fn place_of(&self, peer: NodeId, newer: &Newer) -> Option<Place> {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        let (vote, committed, last) = (metrics.vote, metrics.local_committed, metrics.last_log_index);
        if metrics.current_leader != Some(peer.0) {
            None
        } else if newer.continues(&vote, committed, last) {
            Some(Place::Next)
        } else {
            newer.is_later(&vote, last).then_some(Place::AfterGap)
        }
    }

    /// The voters as of the last membership that is known here; during a change those of both configurations.
    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.0.voter_ids().map(NodeId).collect()
    }

    /// Whether `node` is a voter or learner.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.0.voter_ids().chain(self.0.learner_ids()).any(|id| id == node.0)
    }

    /// Voters and learners.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.0.voter_ids().chain(self.0.learner_ids()).map(NodeId).collect()
    }
}
