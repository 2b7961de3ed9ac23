//! Leader operations: appending entries, changing the membership and confirming reads.
//!
//! Local proposals arrive directly, and those from other members arrive through the service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{LinearizerOption, Precondition, ReadPolicy};
use tokio::sync::Semaphore;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::limits::PROPOSALS_IN_FLIGHT;
use trow_raft_types::{ClientRequest, Command, NodeId, codec};

use super::sequence::SequenceAllocator;
use crate::Raft;
use crate::state_machine::Machine;
use crate::types::{Encoded, LogId, Membership, Payload, TypeConfig, Vote};

/// How long the leader waits for an entry to be committed and applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the leader waits for a quorum to confirm its leadership. openraft's default is one lease.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(300);

/// The result of submitting an envelope to a node.
#[derive(Debug)]
pub(super) enum ProposalResult {
    /// The entry was committed and applied. Contains the encoded outcome.
    Applied(Bytes),
    /// The node is not the leader, or cannot currently act as one. The proposal had no effect.
    Forward,
    /// The proposal may or may not take effect.
    Unknown(String),
    /// The proposal had no effect, and a retry would fail too.
    Rejected(String),
    /// The proposal had no effect and can be retried later.
    Busy,
}

/// The reason why a read was not confirmed.
pub(super) enum ReadIndexError {
    /// The node is not the leader.
    Forward,
    NoQuorum(String),
}

type WriteResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// The leader's operations. Raft rejects all of them if this node is not the leader.
pub(super) struct LeaderRole {
    raft: Raft,
    machine: Machine,
    sequence: Arc<SequenceAllocator>,
    /// Limits the total size in bytes of in-flight entries from all nodes.
    byte_budget: Semaphore,
}

impl LeaderRole {
    pub(super) fn new(raft: Raft, machine: Machine, numbers: Arc<SequenceAllocator>) -> LeaderRole {
        LeaderRole { raft, machine, sequence: numbers, byte_budget: Semaphore::new(PROPOSALS_IN_FLIGHT) }
    }

    /// Appends an envelope to the log and waits for the outcome.
    pub(super) async fn write(&self, envelope: Bytes) -> ProposalResult {
        let bytes = envelope.len().min(PROPOSALS_IN_FLIGHT) as u32;
        let Ok(_room) = self.byte_budget.try_acquire_many(bytes) else { return ProposalResult::Busy };
        self.machine.throttle_write().await;
        await_commit(self.raft.client_write(Encoded(envelope))).await
    }

    /// Appends a system command that originates on this node.
    pub(super) async fn write_own(&self, command: Command) -> ProposalResult {
        let number = self.sequence.next().await;
        self.write(codec::encode_envelope(&number.envelope(SYSTEM, command, ClientRequest::default()))).await
    }

    /// Adds a learner in the same entry as the command in `envelope`.
    pub(super) async fn add_learner(&self, envelope: Bytes, learner: NodeId) -> ProposalResult {
        let change = |membership: &Membership| {
            let mut nodes: BTreeMap<u64, ()> = membership.nodes().map(|(id, ())| (*id, ())).collect();
            nodes.insert(learner.0, ());
            // This cannot fail, because the voters are unchanged and all of them are in `nodes`.
            Membership::new(membership.get_joint_config().clone(), nodes)
                .unwrap_or_else(|_| membership.clone())
        };
        self.write_membership(Some(envelope), change).await
    }

    /// Changes the voters and learners in a single entry, which also carries `command` if given.
    ///
    /// # Errors
    /// Returns the reason if the entry was not written or its outcome is unknown.
    pub(super) async fn change_members(
        &self,
        command: Option<Command>,
        change: impl FnOnce(&mut BTreeSet<NodeId>, &mut BTreeSet<NodeId>),
    ) -> Result<(), String> {
        let number;
        let envelope = match command {
            Some(command) => {
                number = self.sequence.next().await;
                Some(codec::encode_envelope(&number.envelope(SYSTEM, command, ClientRequest::default())))
            }
            None => None,
        };
        let change = |membership: &Membership| {
            let mut voters = membership.voter_ids().map(NodeId).collect();
            let mut learners = membership.non_write_voter_ids().map(NodeId).collect();
            change(&mut voters, &mut learners);
            let nodes: BTreeMap<u64, ()> = voters.iter().chain(&learners).map(|node| (node.0, ())).collect();
            let voters = voters.into_iter().map(|node| node.0).collect();
            // This fails only if no voters remain, in which case the membership is left unchanged.
            Membership::new(vec![voters], nodes).unwrap_or_else(|_| membership.clone())
        };
        match self.write_membership(envelope, change).await {
            ProposalResult::Applied(_) => Ok(()),
            ProposalResult::Forward => Err("this node is not the leader".into()),
            ProposalResult::Busy => Err("another change is in progress".into()),
            ProposalResult::Unknown(why) | ProposalResult::Rejected(why) => Err(why),
        }
    }

    /// Applies `change` to the current membership and appends the result, unless the membership has changed
    /// concurrently.
    async fn write_membership(
        &self,
        envelope: Option<Bytes>,
        change: impl FnOnce(&Membership) -> Membership,
    ) -> ProposalResult {
        let stored = self.raft.metrics().borrow_watched().membership_config.clone();
        let before: Option<LogId> = *stored.log_id();
        let membership = change(stored.membership());
        let payload = Payload { envelope: envelope.map(Encoded), membership: None };
        let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id: before }];
        await_commit(self.raft.append_membership(membership, payload, unchanged)).await
    }

    /// Like [`LeaderRole::confirm_read`], for reads on `asker`, which had `vote` after those reads arrived.
    ///
    /// If `vote` is this leader's, it proves as much as a heartbeat response. If the two nodes also form a
    /// quorum, as with three voters, no other node is contacted: a later leader could not have been elected
    /// before the reads without one of them.
    pub(super) async fn confirm_follower_read(
        &self,
        asker: NodeId,
        vote: Vote,
    ) -> Result<u64, ReadIndexError> {
        // `LeaseRead` only gets the index from openraft without a round trip. Safety does not depend on the lease.
        if self.is_quorum_with(asker, &vote)
            && let Ok(linearizer) = self.raft.get_read_linearizer(ReadPolicy::LeaseRead).await
            && linearizer.read_log_id().log_id().leader_id == vote.leader_id
            && self.is_quorum_with(asker, &vote)
        {
            return Ok(linearizer.read_log_id().index());
        }
        self.confirm_read().await
    }

    /// Returns whether `vote` is this node's vote as leader, and this node and `other` form a quorum.
    fn is_quorum_with(&self, other: NodeId, vote: &Vote) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_majority = |voters: &BTreeSet<u64>| {
            2 * voters.iter().filter(|id| [metrics.id, other.0].contains(id)).count() > voters.len()
        };
        metrics.vote == *vote
            && vote.leader_id.node_id == metrics.id
            && metrics.membership_config.membership().get_joint_config().iter().all(is_majority)
    }

    /// Confirms leadership with a quorum and returns the read index. A node that has applied that index sees
    /// every previously acknowledged write.
    pub(super) async fn confirm_read(&self) -> Result<u64, ReadIndexError> {
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(CONFIRM_TIMEOUT);
        match self.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(ReadIndexError::Forward)
            }
            Err(error) => Err(ReadIndexError::NoQuorum(error.to_string())),
        }
    }
}

async fn await_commit(write: impl Future<Output = WriteResult>) -> ProposalResult {
    match tokio::time::timeout(COMMIT_TIMEOUT, write).await {
        Ok(Ok(response)) => ProposalResult::Applied(response.data.0),
        Ok(Err(RaftError::APIError(error))) => match error {
            ClientWriteError::ForwardToLeader(_) => ProposalResult::Forward,
            ClientWriteError::LogEntryDiscarded(_) => {
                ProposalResult::Unknown("another leader took over".into())
            }
            // The membership is changing or has changed, so the caller must reevaluate.
            ClientWriteError::ChangeMembershipError(error) => {
                tracing::debug!(cause = %error, "membership change rejected");
                ProposalResult::Busy
            }
            ClientWriteError::PreconditionFailed(_) => ProposalResult::Busy,
        },
        Ok(Err(RaftError::Fatal(error))) => ProposalResult::Unknown(error.to_string()),
        Err(_) => ProposalResult::Unknown("timed out replicating the entry to a quorum".into()),
    }
}
