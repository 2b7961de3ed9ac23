//! Transfers leadership to another voter.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use trow_raft_types::{MemberState, NodeId};

use super::SinceContact;
use crate::Raft;
use crate::state_machine::Machine;
use crate::types::LogId;

/// How long the leader waits for a voter to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of entries by which a successor may lag.
const MAX_LAG: u64 = 16;

pub(super) struct LeadershipTransfer {
    pub(super) me: NodeId,
    pub(super) raft: Raft,
    pub(super) machine: Machine,
    pub(super) since_contact: SinceContact,
    /// A voter counts as live if the last contact was within this time.
    pub(super) liveness_timeout: Duration,
}

/// The result of choosing a successor.
enum Successor {
    /// This node is not the leader, or is the only voter.
    NotNeeded,
    /// No voter is caught up at the moment.
    Behind,
    Ready(u64),
}

impl LeadershipTransfer {
    /// See [`Metadata::transfer_leadership`](super::Metadata::transfer_leadership).
    pub(super) async fn transfer(&self) -> bool {
        let mut metrics = self.raft.metrics();
        let term = metrics.borrow_watched().current_term;
        let found = tokio::time::timeout(CATCH_UP_TIMEOUT, async {
            loop {
                match self.successor() {
                    Successor::NotNeeded => return None,
                    Successor::Ready(target) => return Some(target),
                    // Under load, all voters occasionally lag by a few entries.
                    Successor::Behind if metrics.changed().await.is_ok() => {}
                    Successor::Behind => return None,
                }
            }
        });
        let target = match found.await {
            Ok(Some(target)) => target,
            Ok(None) => return true,
            Err(_) => return false,
        };
        if self.raft.trigger().transfer_leader(target).await.is_err() {
            return false;
        }
        let moved = async {
            loop {
                let now = metrics.borrow_watched().clone();
                if now.current_term > term && now.current_leader.is_some() {
                    // If the transfer expires, this node can win the next election.
                    return now.current_leader != Some(self.me.0);
                }
                if metrics.changed().await.is_err() {
                    return true;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(3), moved).await.unwrap_or(false)
    }

    /// Returns whether a voter that is not draining could take over leadership now.
    pub(super) fn has_non_draining_successor(&self) -> bool {
        let Successor::Ready(next) = self.successor() else { return false };
        let row = self.machine.view().member(NodeId(next)).ok().flatten();
        row.is_some_and(|row| row.state != MemberState::Draining)
    }

    /// Chooses a successor among the caught-up voters. It prefers a live voter, since a dead one may also be
    /// caught up. Next it prefers one that is not draining, or two draining voters could pass leadership back
    /// and forth forever. Among the rest, it picks the most advanced.
    fn successor(&self) -> Successor {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
        let Some(replication) = metrics.replication.as_ref().filter(|_| voters.len() > 1) else {
            return Successor::NotNeeded;
        };
        let last = metrics.last_log_index.unwrap_or(0);
        let is_up =
            |id| (self.since_contact)(NodeId(id)).is_some_and(|silence| silence < self.liveness_timeout);
        let members = self.machine.view().members().unwrap_or_default();
        let leaving = members.iter().filter(|member| member.state == MemberState::Draining);
        let leaving: BTreeSet<u64> = leaving.map(|member| member.id.0).collect();
        let rank = |(id, matched): (&u64, &Option<LogId>)| {
            let matched = matched.as_ref().map(|id| id.index);
            let caught_up = matched.is_some_and(|matched| matched + MAX_LAG >= last);
            (*id != self.me.0 && voters.contains(id) && caught_up)
                .then(|| (is_up(*id), !leaving.contains(id), matched, *id))
        };
        let best = replication.iter().filter_map(rank).max();
        best.map_or(Successor::Behind, |(.., id)| Successor::Ready(id))
    }
}
