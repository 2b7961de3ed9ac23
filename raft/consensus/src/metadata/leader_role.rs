//! What this node does while it leads: it writes entries, changes the membership and confirms reads.
//!
//! Its own proposals come here directly, those of other members through the service.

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

use super::numbers::Numbers;
use crate::Raft;
use crate::types::{Encoded, LogId, Membership, Payload, TypeConfig, Vote};

/// How long the leader waits for an entry to be committed and applied.
const COMMIT: Duration = Duration::from_secs(10);
/// How long the leader waits for a quorum to confirm that it leads. By default openraft waits as long as a
/// lease.
const CONFIRM: Duration = Duration::from_millis(300);

/// What came of giving an envelope to a node.
#[derive(Debug)]
pub(super) enum Proposed {
    /// It is committed and applied: the encoded outcome.
    Applied(Bytes),
    /// The node does not lead, or cannot at the moment. Nothing was done.
    Forward,
    /// It may take effect or not.
    Unknown(String),
    /// Nothing was done, and another attempt would not help.
    Refused(String),
    /// Nothing was done; try later.
    Busy,
}

/// Why a read was not confirmed.
pub(super) enum ReadRefused {
    /// The node does not lead.
    Forward,
    NoQuorum(String),
}

type Written = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// Everything here is refused by consensus when this node does not lead.
pub(super) struct LeaderRole {
    raft: Raft,
    numbers: Arc<Numbers>,
    /// Bytes of entries that may be under way at once, from all nodes.
    room: Semaphore,
}

impl LeaderRole {
    pub(super) fn new(raft: Raft, numbers: Arc<Numbers>) -> LeaderRole {
        LeaderRole { raft, numbers, room: Semaphore::new(PROPOSALS_IN_FLIGHT) }
    }

    /// Writes an envelope as an entry.
    pub(super) async fn write(&self, envelope: Bytes) -> Proposed {
        let bytes = envelope.len().min(PROPOSALS_IN_FLIGHT) as u32;
        let Ok(_room) = self.room.try_acquire_many(bytes) else { return Proposed::Busy };
        in_time(self.raft.client_write(Encoded(envelope))).await
    }

    /// Writes a command of this node's own as an entry.
    pub(super) async fn write_own(&self, command: Command) -> Proposed {
        let number = self.numbers.next().await;
        self.write(codec::encode_envelope(&number.envelope(SYSTEM, command, ClientRequest::default()))).await
    }

    /// Adds a learner in the same entry as the command in `envelope`.
    pub(super) async fn add_learner(&self, envelope: Bytes, learner: NodeId) -> Proposed {
        let change = |membership: &Membership| {
            let mut nodes: BTreeMap<u64, ()> = membership.nodes().map(|(id, ())| (*id, ())).collect();
            nodes.insert(learner.0, ());
            // It cannot fail: the voters stay as they were, and each of them is among the nodes.
            Membership::new(membership.get_joint_config().clone(), nodes)
                .unwrap_or_else(|_| membership.clone())
        };
        self.write_membership(Some(envelope), change).await
    }

    /// Changes voters and learners in one entry, together with `command` if there is one.
    ///
    /// # Errors
    /// Why it is not certain that the entry was written.
    pub(super) async fn change_members(
        &self,
        command: Option<Command>,
        change: impl FnOnce(&mut BTreeSet<NodeId>, &mut BTreeSet<NodeId>),
    ) -> Result<(), String> {
        let number;
        let envelope = match command {
            Some(command) => {
                number = self.numbers.next().await;
                Some(codec::encode_envelope(&number.envelope(SYSTEM, command, ClientRequest::default())))
            }
            None => None,
        };
        let change = |membership: &Membership| {
            let mut voters = membership.voter_ids().map(NodeId).collect();
            let mut learners = membership.learner_ids().map(NodeId).collect();
            change(&mut voters, &mut learners);
            let nodes: BTreeMap<u64, ()> = voters.iter().chain(&learners).map(|node| (node.0, ())).collect();
            let voters = voters.into_iter().map(|node| node.0).collect();
            // It fails only without voters, and then nothing changes.
            Membership::new(vec![voters], nodes).unwrap_or_else(|_| membership.clone())
        };
        match self.write_membership(envelope, change).await {
            Proposed::Applied(_) => Ok(()),
            Proposed::Forward => Err("this node is not the leader".into()),
            Proposed::Busy => Err("another change is in progress".into()),
            Proposed::Unknown(why) | Proposed::Refused(why) => Err(why),
        }
    }

    /// Writes the membership that `change` makes of the current one, unless that was changed in the meantime.
    async fn write_membership(
        &self,
        envelope: Option<Bytes>,
        change: impl FnOnce(&Membership) -> Membership,
    ) -> Proposed {
        let stored = self.raft.metrics().borrow_watched().membership_config.clone();
        let before: Option<LogId> = *stored.log_id();
        let membership = change(stored.membership());
        let payload = Payload { envelope: envelope.map(Encoded), membership: None };
        let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id: before }];
        in_time(self.raft.append_membership(membership, payload, unchanged)).await
    }

    /// As [`LeaderRole::confirm_read`], for the reads of `asker`, which had `vote` after they had arrived.
    ///
    /// If that is this leader's vote, it is all that the answer to a heartbeat would say. Where the two are a quorum, as of
    /// three voters, nobody else is asked: no later leader was elected before the reads without one of them.
    pub(super) async fn confirm_read_of(&self, asker: NodeId, vote: Vote) -> Result<u64, ReadRefused> {
        // This is how openraft gives the index without a round. Nothing rests on the lease.
        if self.is_quorum_with(asker, &vote)
            && let Ok(linearizer) = self.raft.get_read_linearizer(ReadPolicy::LeaseRead).await
            && linearizer.read_log_id().log_id().leader_id == vote.leader_id
            && self.is_quorum_with(asker, &vote)
        {
            return Ok(linearizer.read_log_id().index());
        }
        self.confirm_read().await
    }

    /// Whether `vote` is the one by which this node leads, and it and `other` are a quorum.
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

    /// Confirms with a quorum that this node leads. Whoever has applied the returned index sees everything
    /// that was acknowledged before.
    pub(super) async fn confirm_read(&self) -> Result<u64, ReadRefused> {
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(CONFIRM);
        match self.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(ReadRefused::Forward),
            Err(error) => Err(ReadRefused::NoQuorum(error.to_string())),
        }
    }
}

async fn in_time(write: impl Future<Output = Written>) -> Proposed {
    match tokio::time::timeout(COMMIT, write).await {
        Ok(Ok(response)) => Proposed::Applied(response.data.0),
        Ok(Err(RaftError::APIError(error))) => match error {
            ClientWriteError::ForwardToLeader(_) => Proposed::Forward,
            ClientWriteError::LogEntryDiscarded(_) => Proposed::Unknown("another leader took over".into()),
            // Another change is under way, or the membership was changed: the caller decides again.
            ClientWriteError::ChangeMembershipError(error) => {
                tracing::debug!(cause = %error, "membership change rejected");
                Proposed::Busy
            }
            ClientWriteError::PreconditionFailed(_) => Proposed::Busy,
        },
        Ok(Err(RaftError::Fatal(error))) => Proposed::Unknown(error.to_string()),
        Err(_) => Proposed::Unknown("timed out replicating the entry to a quorum".into()),
    }
}
