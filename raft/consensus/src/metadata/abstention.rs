//! Keeps a node whose log may have lost acknowledged entries out of elections (rule C11 of `docs/development/protocol.md`).
//!
//! Such a node could otherwise elect a leader that lacks an entry whose commit counted this node's replica. It first learns
//! a *target*: the end of a log that has every committed entry that it may have lost. That is the log of a leader that is at
//! least as recent as its own vote, or else the longest log of all other voters. Then it votes only for candidates that reach
//! the target, and it stands for election only once its own log does.
//!
//! A node that may have lost its vote too rejects entries until it has adopted the highest vote of the others. It could
//! otherwise acknowledge a leader that its own forgotten vote has deposed. Its list of voters may be outdated until then, so
//! it learns the leader from the rejected requests, and lets that leader confirm itself with a quorum of the current voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};
use trow_raft_types::NodeId;

use super::{Components, Metadata};
use crate::log_store::Loss;
use crate::network::{client, vote_reply_from, vote_request_to};
use crate::proto::raft as pb;
use crate::types::{LogId, TypeConfig, Vote};

/// The interval between queries to the voters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A problem with this node's log that is reported to the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogProblem {
    /// The node may have lost entries, and abstains from elections until it has recovered them.
    Abstaining {
        /// The unreachable voters, while the node is still determining what it lost.
        waits_for: Vec<NodeId>,
    },
    /// The node may have lost entries, and no other voter could provide them. Reported until the process exits.
    EntriesLost {
        /// The last entry that was kept.
        after: u64,
    },
    /// The log file changed on disk while the node was running.
    Corrupt {
        /// The location of the corruption, or the read error.
        cause: String,
    },
}

/// This node's abstention state and current log problem.
pub(super) struct Abstention(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    loss: Option<Loss>,
    target: Option<Target>,
    problem: Option<LogProblem>,
    /// The last node whose entries or snapshot were rejected because the vote is not restored yet.
    rejected_leader: Option<NodeId>,
}

/// The log position that covers everything this node may have lost.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Target(Option<LogId>);

type Responses = BTreeMap<NodeId, VoteResponse<TypeConfig>>;

impl Abstention {
    pub(super) fn new(loss: Option<Loss>) -> Abstention {
        let problem = loss.map(|_| LogProblem::Abstaining { waits_for: Vec::new() });
        Abstention(Mutex::new(Inner { loss, problem, ..Inner::default() }))
    }

    pub(super) fn is_abstaining(&self) -> bool {
        self.lock().loss.is_some()
    }

    /// Returns whether this node's vote is intact or restored, so that it may accept entries and snapshots.
    /// Otherwise, records `leader` to be queried.
    pub(super) fn may_follow(&self, leader: NodeId) -> bool {
        let mut inner = self.lock();
        let knows_vote = inner.loss != Some(Loss::EntriesAndVote);
        if !knows_vote {
            inner.rejected_leader = Some(leader);
        }
        knows_vote
    }

    /// Returns whether this node may vote for a candidate whose log ends at `last`.
    pub(super) fn may_vote_for(&self, last: Option<LogId>) -> bool {
        let inner = self.lock();
        inner.loss.is_none() || inner.target.is_some_and(|target| last >= target.0)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

impl Metadata {
    /// Returns whether this node abstains from elections because its log may have lost entries.
    pub fn is_abstaining(&self) -> bool {
        self.0.abstention.is_abstaining()
    }

    /// Returns the current problem with this node's log, if any.
    pub fn log_problem(&self) -> Option<LogProblem> {
        self.0.abstention.lock().problem.clone()
    }

    /// Verifies the log file. If it has changed on disk since startup, returns the location and reports it as
    /// [`LogProblem::Corrupt`].
    pub async fn verify_log(&self) -> Option<String> {
        let log = self.0.log.clone();
        let cause = tokio::task::spawn_blocking(move || log.verify())
            .await
            .ok()?
            .err()
            .map(|error| error.to_string());
        let mut inner = self.0.abstention.lock();
        inner.problem.take_if(|problem| matches!(problem, LogProblem::Corrupt { .. }));
        if let Some(cause) = &cause {
            tracing::error!(cause, "the Raft log is corrupt");
            inner.problem.get_or_insert(LogProblem::Corrupt { cause: cause.clone() });
        }
        cause
    }
}

/// Ends the abstention as soon as that is safe.
pub(super) async fn run(metadata: Metadata) {
    let node = &*metadata.0;
    let Some(loss) = node.log.loss_at_start() else { return };
    let kept = node.log.last().map_or(0, |id| id.index);
    tracing::warn!(last_entry = kept, "the end of the log is unreadable, abstaining from elections");
    let (target, is_only_voter) = loop {
        let voters = node.status.voters();
        // The confirmation comes first, so that the leader's response covers everything committed before it.
        let confirmed = node.confirmed_leader().await;
        let responses = node.query(&voters.iter().copied().chain(confirmed).collect()).await;
        if let Some(target) = target(node.settings.id, &voters, node.log.vote(), loss, confirmed, &responses)
            && (loss == Loss::Entries || node.adopt_highest_vote(&responses).await)
        {
            break (target, voters.len() == 1 && voters.contains(&node.settings.id));
        }
        let is_unreachable = |voter: &NodeId| *voter != node.settings.id && !responses.contains_key(voter);
        let waits_for = voters.into_iter().filter(is_unreachable).collect();
        node.abstention.lock().problem = Some(LogProblem::Abstaining { waits_for });
        sleep(POLL_INTERVAL).await;
    };
    let problem = Some(LogProblem::Abstaining { waits_for: Vec::new() });
    *node.abstention.lock() =
        Inner { loss: Some(Loss::Entries), target: Some(target), problem, rejected_leader: None };
    while node.log.last() < target.0 {
        sleep(POLL_INTERVAL).await;
    }
    if node.log.clear_loss().await.is_err() {
        // The node is stopping.
        return;
    }
    let problem = is_only_voter.then_some(LogProblem::EntriesLost { after: kept });
    match problem {
        Some(_) => tracing::error!(after = kept, "log entries may be lost, and no other voter has them"),
        None => tracing::info!("the log is complete again, taking part in elections"),
    }
    *node.abstention.lock() = Inner { problem, ..Inner::default() };
    node.raft.runtime_config().elect(true);
}

/// Derives the target from the `responses` of the other voters and the `confirmed` leader, or returns `None` if they are
/// insufficient.
fn target(
    me: NodeId,
    voters: &BTreeSet<NodeId>,
    own_vote: Option<Vote>,
    loss: Loss,
    confirmed: Option<NodeId>,
    responses: &Responses,
) -> Option<Target> {
    if voters.iter().all(|voter| *voter == me || responses.contains_key(voter)) {
        return Some(Target(responses.values().map(|response| response.last_log_id).max().flatten()));
    }
    // A restarted leader reports its vote as uncommitted, so this leader still has every entry that it sent.
    let leads = |node: &NodeId, vote: &Vote| vote.committed && vote.leader_id.node_id == node.0;
    let leaders = responses.iter().filter(|(node, response)| leads(node, &response.vote));
    let (id, leader) = leaders.max_by_key(|(_, response)| response.vote.leader_id)?;
    let is_recent = own_vote.is_none_or(|vote| vote.leader_id <= leader.vote.leader_id)
        && (loss == Loss::Entries || confirmed == Some(*id));
    is_recent.then_some(Target(leader.last_log_id))
}

impl Components {
    /// Returns the rejected leader if a quorum confirms it. That quorum excludes this node, which rejects heartbeats too.
    async fn confirmed_leader(&self) -> Option<NodeId> {
        let leader = self.abstention.lock().rejected_leader?;
        // A vote in the request would count as this node's confirmation.
        let request = pb::ReadIndexRequest { vote: None };
        let call = async { client(&self.settings.connect, leader).await?.read_index(request).await };
        let result = timeout(QUERY_TIMEOUT, call).await.ok()?.ok()?.into_inner().result?;
        matches!(result, pb::read_index_reply::Result::Index(_)).then_some(leader)
    }

    /// Returns the vote and last log ID of each other voter that responds. Uses a Pre-Vote, which returns both
    /// and has no side effects.
    async fn query(&self, voters: &BTreeSet<NodeId>) -> Responses {
        let vote = Vote::new(self.status.term(), self.settings.id.0);
        let query = async |voter: NodeId| {
            let request = vote_request_to(&VoteRequest::new(vote, None));
            let call = async { client(&self.settings.connect, voter).await?.pre_vote(request).await };
            let reply = timeout(QUERY_TIMEOUT, call).await.ok()?.ok()?;
            Some((voter, vote_reply_from(reply.into_inner(), &vote).ok()?))
        };
        let others: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != self.settings.id).collect();
        join_all(others.into_iter().map(query)).await.into_iter().flatten().collect()
    }

    /// Raises this node's vote to the highest in `responses`, and returns whether that is durable.
    async fn adopt_highest_vote(&self, responses: &Responses) -> bool {
        let Some(highest) = responses.values().map(|response| response.vote.leader_id).max() else {
            return true;
        };
        let is_adopted = || self.log.vote().is_some_and(|vote| vote.leader_id >= highest);
        if !is_adopted() {
            // A node cannot be asked to vote for itself, so use ID 0, which no node has.
            let vote = match highest.node_id == self.settings.id.0 {
                true => Vote::new(highest.term + 1, 0),
                false => Vote::new(highest.term, highest.node_id),
            };
            let _ = self.raft.vote(VoteRequest::new(vote, self.log.last())).await;
        }
        is_adopted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    fn entry(index: u64) -> Option<LogId> {
        Some(wire::log_id_from(pb::LogId { term: 2, node: 2, index }))
    }

    /// Node 1 has voted for node 2 in term 2. Each response is a node, the term in which it follows node 2, and its last index.
    fn target_of(voters: u64, loss: Loss, responses: &[(u64, u64, u64)]) -> Option<Target> {
        target_with(voters, loss, None, responses)
    }

    fn target_with(
        voters: u64,
        loss: Loss,
        confirmed: Option<u64>,
        responses: &[(u64, u64, u64)],
    ) -> Option<Target> {
        let response = |&(node, term, last): &(u64, u64, u64)| {
            (NodeId(node), VoteResponse::new(Vote::new_committed(term, 2), entry(last), false))
        };
        let (voters, responses) =
            ((1..=voters).map(NodeId).collect(), responses.iter().map(response).collect());
        target(NodeId(1), &voters, Some(Vote::new_committed(2, 2)), loss, confirmed.map(NodeId), &responses)
    }

    #[test]
    fn without_a_leader_every_other_voter_must_respond() {
        assert_eq!(target_of(3, Loss::Entries, &[(3, 2, 7)]), None);
        assert_eq!(target_of(3, Loss::Entries, &[(2, 1, 5), (3, 2, 7)]), Some(Target(entry(7))));
        assert_eq!(target_of(1, Loss::EntriesAndVote, &[]), Some(Target(None)));
    }

    #[test]
    fn a_leader_is_enough_unless_this_node_has_voted_later() {
        assert_eq!(target_of(3, Loss::Entries, &[(2, 2, 9)]), Some(Target(entry(9))));
        assert_eq!(target_of(3, Loss::Entries, &[(2, 1, 9)]), None);
    }

    #[test]
    fn without_its_own_vote_a_node_needs_a_leader_that_a_quorum_has_confirmed() {
        let responses = [(2, 2, 9), (3, 2, 8)];
        let target = |confirmed| target_with(5, Loss::EntriesAndVote, confirmed, &responses);
        assert_eq!(target(None), None);
        assert_eq!(target(Some(3)), None);
        assert_eq!(target(Some(2)), Some(Target(entry(9))));
    }
}
