//! Which members are alive, as this node sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use trow_raft_types::NodeId;

use super::Silence;
use crate::Raft;

/// The members as the leader of `term` sees them.
pub(crate) struct Liveness {
    pub term: u64,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// How long each has been silent, on whatever connection it was heard last.
    pub silence: BTreeMap<NodeId, Duration>,
    /// How many entries each is behind.
    pub lag: BTreeMap<NodeId, u64>,
}

/// Watches the other members.
#[derive(Clone)]
pub(super) struct MemberWatch {
    me: NodeId,
    raft: Raft,
    heard: Silence,
    /// Since when this process listens.
    since: Instant,
}

impl MemberWatch {
    pub(super) fn new(me: NodeId, raft: Raft, heard: Silence) -> MemberWatch {
        MemberWatch { me, raft, heard, since: Instant::now() }
    }

    /// How long the peer has been silent, apart from consensus; none if this process never heard it.
    pub(super) fn peer_silence(&self, node: NodeId) -> Option<Duration> {
        (self.heard)(node)
    }

    /// What this node sees while it leads; none otherwise.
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
            silence.insert(node, self.at_most_since_start(acked.into_iter().chain(self.peer_silence(node))));
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id)).and_then(|id| id.as_ref());
            if let Some(matched) = matched {
                lag.insert(node, last.saturating_sub(matched.index));
            }
        }
        Some(Liveness {
            term: metrics.current_term,
            voters: membership.voter_ids().map(NodeId).collect(),
            learners: membership.learner_ids().map(NodeId).collect(),
            silence,
            lag,
        })
    }

    /// How long `node`, which consensus does not know, has been silent.
    pub(super) fn stranger_silence(&self, node: NodeId) -> Duration {
        self.at_most_since_start(self.peer_silence(node))
    }

    /// The shortest of the times. Nobody can have been silent for longer than this process has listened.
    fn at_most_since_start(&self, times: impl IntoIterator<Item = Duration>) -> Duration {
        times.into_iter().chain([self.since.elapsed()]).min().unwrap_or_default()
    }
}
