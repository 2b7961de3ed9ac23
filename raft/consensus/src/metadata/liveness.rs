//! Tracks the liveness of the members from this node's point of view.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use trow_raft_types::NodeId;

use super::SinceContact;
use crate::Raft;

/// The liveness of the members, as seen by the leader of `term`.
pub(crate) struct Liveness {
    pub term: u64,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// The time since the last contact with each member, on any connection.
    pub since_contact: BTreeMap<NodeId, Duration>,
    /// The number of entries by which each member lags.
    pub lag: BTreeMap<NodeId, u64>,
}

/// A liveness monitor for the other members.
#[derive(Clone)]
pub(super) struct MemberWatch {
    me: NodeId,
    raft: Raft,
    since_contact: SinceContact,
    /// When this process started monitoring.
    since: Instant,
}

impl MemberWatch {
    pub(super) fn new(me: NodeId, raft: Raft, heard: SinceContact) -> MemberWatch {
        MemberWatch { me, raft, since_contact: heard, since: Instant::now() }
    }

    /// Returns the time since the last contact with `node` outside Raft, or `None` if this process has had none.
    pub(super) fn since_peer_contact(&self, node: NodeId) -> Option<Duration> {
        (self.since_contact)(node)
    }

    /// Returns the liveness of the members, or `None` if this node is not the leader.
    pub(super) fn as_leader(&self) -> Option<Liveness> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader || metrics.current_leader != Some(self.me.0) {
            return None;
        }
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or(0);
        let (mut silence, mut lag) = (BTreeMap::new(), BTreeMap::new());
        for (id, ()) in membership.nodes() {
            let node = NodeId(*id);
            let acked = metrics.heartbeat.as_ref().and_then(|beats| beats.get(id)).and_then(|at| at.as_ref());
            let acked = acked.map(|at| at.elapsed());
            silence.insert(
                node,
                self.at_most_since_start(acked.into_iter().chain(self.since_peer_contact(node))),
            );
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id)).and_then(|id| id.as_ref());
            if let Some(matched) = matched {
                lag.insert(node, last.saturating_sub(matched.index));
            }
        }
        Some(Liveness {
            term: metrics.current_term,
            voters: membership.voter_ids().map(NodeId).collect(),
            learners: membership.non_write_voter_ids().map(NodeId).collect(),
            since_contact: silence,
            lag,
        })
    }

    /// Returns the time since the last contact with a node that is not in the Raft membership.
    pub(super) fn since_non_member_contact(&self, node: NodeId) -> Duration {
        self.at_most_since_start(self.since_peer_contact(node))
    }

    /// Returns the shortest of `times`, capped at how long this process has been monitoring.
    fn at_most_since_start(&self, times: impl IntoIterator<Item = Duration>) -> Duration {
        times.into_iter().chain([self.since.elapsed()]).min().unwrap_or_default()
    }
}
