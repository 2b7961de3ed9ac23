//! Detects that this node applies no log entries while the rest of the cluster does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use trow_cluster::peers::{PeerStatus, Peers};
use trow_raft_consensus::Metadata;
use trow_raft_types::NodeId;

const POLL: Duration = Duration::from_secs(1);
/// A node is stalled after this many polls without progress.
const POLLS: u32 = 10;
/// An older status of a peer is ignored.
const STATUS_AGE: Duration = Duration::from_secs(3);

/// Keeps `is_stalled` up to date. Never returns.
pub(super) async fn watch(metadata: Metadata, peers: Peers, is_stalled: Arc<AtomicBool>) {
    let mut progress = Progress::default();
    loop {
        tokio::time::sleep(POLL).await;
        let status = |voter| Some((voter, peers.last_status(voter, STATUS_AGE)?));
        let voters: Vec<_> = metadata.voters().into_iter().filter_map(status).collect();
        let leads = metadata.is_leader();
        let target = target(leads.then(|| metadata.metrics().committed), &voters);
        let applied = *metadata.applied().borrow();
        let stalled = progress.is_stalled(applied, target);
        if !is_stalled.swap(stalled, Ordering::Relaxed) && stalled {
            tracing::warn!(applied, cluster_applied = target, "not applying log entries");
        }
    }
}

/// Returns the last entry that a leader with a quorum has committed and another voter has applied.
fn target(committed_as_leader: Option<u64>, voters: &[(NodeId, PeerStatus)]) -> Option<u64> {
    let leaders = voters.iter().filter(|(id, status)| status.leader == Some(*id));
    let committed = committed_as_leader.or(leaders.map(|(_, status)| status.committed).max());
    committed.min(voters.iter().map(|(_, status)| status.applied).max())
}

#[derive(Default)]
struct Progress {
    applied: u64,
    polls_behind: u32,
}

impl Progress {
    fn is_stalled(&mut self, applied: u64, target: Option<u64>) -> bool {
        let is_stuck = std::mem::replace(&mut self.applied, applied) == applied && Some(applied) < target;
        self.polls_behind = if is_stuck { self.polls_behind.saturating_add(1) } else { 0 };
        self.polls_behind >= POLLS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_stays_behind_a_working_cluster_is_stalled() {
        let peer = |leader: Option<u64>, committed, applied| {
            [(
                NodeId(2),
                PeerStatus { leader: leader.map(NodeId), committed, applied, ..PeerStatus::default() },
            )]
        };
        for (case, target, expected) in [
            ("a follower", target(None, &peer(Some(2), 9, 9)), true),
            ("the leader", target(Some(9), &peer(Some(1), 9, 9)), true),
            ("no quorum", target(None, &peer(None, 9, 9)), false),
            ("no node applies", target(None, &peer(Some(2), 9, 5)), false),
            ("a diverged peer is ahead", target(Some(5), &peer(Some(1), 9, 9)), false),
        ] {
            let mut progress = Progress::default();
            assert!((0..POLLS).all(|_| !progress.is_stalled(5, target)), "{case}");
            assert_eq!(progress.is_stalled(5, target), expected, "{case}");
            assert!(!progress.is_stalled(6, target), "{case}");
        }
    }
}
