//! Asks the leader to admit a new node. This can run on any member.

use std::time::Duration;

use trow_raft_types::command::SYSTEM;
use trow_raft_types::{ClusterId, Command, Member, Outcome, Refusal, TagPatterns};

use super::leader_client::Purpose;
use super::newcomers::{GONE, namesake};
use super::{JoinError, Metadata, ProposeError};

/// See [`Metadata::join`].
pub(super) async fn join(metadata: &Metadata, member: Member) -> Result<ClusterId, JoinError> {
    let Some(cluster) = metadata.local().cluster().ok().flatten() else {
        return Err(JoinError::NotBootstrapped);
    };
    refuse_early(metadata, &member).await?;
    let command = Command::ChangeMember { member };
    let applied = metadata.0.proposer.propose(SYSTEM, command, TagPatterns::default(), Purpose::Join).await?;
    match applied.outcome {
        Outcome::Done => Ok(cluster),
        Outcome::Refused(refusal) => Err(JoinError::Refused(refusal)),
    }
}

/// Rejects a node that definitely cannot join, with a specific error. If a member with the same name is
/// unreachable from this node, the decision is left to the leader.
async fn refuse_early(metadata: &Metadata, member: &Member) -> Result<(), JoinError> {
    let unknown = |why: &dyn std::fmt::Display| JoinError::NotNow(ProposeError::Unknown(why.to_string()));
    let view = metadata.read(Duration::from_secs(5)).await.map_err(|_| ProposeError::NoLeader)?;
    if view.removed(member.id).map_err(|error| unknown(&error))? {
        return Err(JoinError::Refused(Refusal::Removed));
    }
    if member.max_level < view.level().map_err(|error| unknown(&error))? {
        return Err(JoinError::Refused(Refusal::LevelUnsupported));
    }
    let members = view.members().map_err(|error| unknown(&error))?;
    let Some(other) = namesake(&members, member) else { return Ok(()) };
    let silence = metadata.0.members.peer_silence(other.id);
    if other.id == metadata.id() || silence.is_some_and(|silence| silence < GONE) {
        return Err(JoinError::Refused(Refusal::NameTaken { by: other.id }));
    }
    Ok(())
}
