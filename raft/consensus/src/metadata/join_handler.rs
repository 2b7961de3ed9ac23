//! Admits joining nodes on the leader. A single entry adds the member record and the Raft learner.
//!
//! A new node may reuse the name of a dead member, which is removed first. A member counts as dead only if
//! the leader itself has had no recent contact with it and cannot reach it now. Failures seen by other
//! nodes prove nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::Code;
use trow_raft_types::{Command, Member, MemberState, NodeId, Rejection, codec};

use super::Connect;
use super::leader_role::{LeaderRole, ProposalResult};
use super::liveness::MemberWatch;
use super::raft_status::RaftStatus;
use crate::network::client;
use crate::proto::raft as pb;
use crate::state_machine::Machine;

/// How long a member must be unreachable before a new node can take its name.
pub(super) const NAME_REUSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of the final probe before a member's name is reused.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct JoinHandler {
    pub(super) me: NodeId,
    pub(super) status: RaftStatus,
    pub(super) leader: Arc<LeaderRole>,
    pub(super) members: MemberWatch,
    pub(super) machine: Machine,
    pub(super) connect: Connect,
}

impl JoinHandler {
    /// Admits the member in `envelope`, or updates its record if it is already a member.
    pub(super) async fn admit(&self, envelope: Bytes) -> ProposalResult {
        let member = match codec::decode_envelope(envelope.clone()).map(|envelope| envelope.command) {
            Ok(Command::ChangeMember { member }) => member,
            Ok(_) => return ProposalResult::Rejected("not a join request".into()),
            Err(error) => return ProposalResult::Rejected(error.to_string()),
        };
        if let Err(why) = self.check_admissible(&member) {
            return ProposalResult::Rejected(why);
        }
        if let Err(failed) = self.free_name_for(&member).await {
            return failed;
        }
        if self.status.is_member(member.id) {
            return self.leader.write(envelope).await;
        }
        self.leader.add_learner(envelope, member.id).await
    }

    /// Rejects a member that the state machine would reject. Once appended, the entry would add the learner
    /// regardless of its outcome.
    fn check_admissible(&self, member: &Member) -> Result<(), String> {
        let view = self.machine.view();
        if member.state != MemberState::Joining {
            return Err("a new node must be in the joining state".into());
        }
        if view.removed(member.id).map_err(|error| error.to_string())? {
            return Err(Rejection::Removed.to_string());
        }
        if member.max_level < view.level().map_err(|error| error.to_string())? {
            return Err(Rejection::LevelUnsupported.to_string());
        }
        Ok(())
    }

    /// Removes the member with the same name as `newcomer`, if it is definitely dead.
    async fn free_name_for(&self, newcomer: &Member) -> Result<(), ProposalResult> {
        let members =
            self.machine.view().members().map_err(|error| ProposalResult::Rejected(error.to_string()))?;
        let Some(other) = find_name_conflict(&members, newcomer) else { return Ok(()) };
        if !self.is_dead(other.id).await? {
            let taken = Rejection::NameTaken { by: other.id };
            return Err(ProposalResult::Rejected(format!(
                "{taken}: member {} may still be running",
                other.id
            )));
        }
        tracing::warn!(name = newcomer.name, old = %other.id, new = %newcomer.id, "replacing unreachable node with a new node of the same name");
        match self.leader.write_own(Command::RemoveMember { node: other.id }).await {
            ProposalResult::Applied(_) => Ok(()),
            failed => Err(failed),
        }
    }

    /// Returns whether the leader has had no contact with `node` for [`NAME_REUSE_TIMEOUT`] and cannot reach it.
    async fn is_dead(&self, node: NodeId) -> Result<bool, ProposalResult> {
        let Some(liveness) = self.members.as_leader() else { return Err(ProposalResult::Forward) };
        let silence = liveness.since_contact.get(&node).copied();
        let silence = silence.unwrap_or_else(|| self.members.since_non_member_contact(node));
        Ok(node != self.me && silence >= NAME_REUSE_TIMEOUT && !self.is_reachable(node).await)
    }

    /// Returns whether `node` responds to a request, even with a rejection.
    async fn is_reachable(&self, node: NodeId) -> bool {
        let call = async {
            let mut client = client(&self.connect, node).await?;
            client.wait_applied(pb::WaitAppliedRequest { index: 0, timeout_ms: 0 }).await
        };
        match tokio::time::timeout(PROBE_TIMEOUT, call).await {
            Ok(Ok(_)) => true,
            Ok(Err(status)) => matches!(status.code(), Code::PermissionDenied | Code::Internal),
            Err(_) => false,
        }
    }
}

/// Returns the member that has the same name as `newcomer` but a different ID.
pub(super) fn find_name_conflict<'a>(members: &'a [Member], newcomer: &Member) -> Option<&'a Member> {
    members.iter().find(|other| other.name == newcomer.name && other.id != newcomer.id)
}
