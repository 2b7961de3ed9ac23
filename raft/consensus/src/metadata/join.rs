//! Asks the leader to admit a new node. This can run on any member.

use std::time::Duration;

use trow_raft_types::command::SYSTEM;
use trow_raft_types::{ClusterId, Command, Member, Outcome, Rejection, TagPatterns};

use super::join_handler::{NAME_REUSE_TIMEOUT, find_name_conflict};
use super::leader_client::Purpose;
use super::{JoinError, Metadata, ProposeError};

/// See [`Metadata::join`].
pub(super) async fn join(metadata: &Metadata, member: Member) -> Result<ClusterId, JoinError> {
    let Some(cluster) = metadata.local().cluster().ok().flatten() else {
        return Err(JoinError::NotBootstrapped);
    };
    precheck(metadata, &member).await?;
    let command = Command::ChangeMember { member };
    let applied = metadata.0.proposer.propose(SYSTEM, command, TagPatterns::default(), Purpose::Join).await?;
    match applied.outcome {
        Outcome::Done => Ok(cluster),
        Outcome::Rejected(rejection) => Err(JoinError::Rejected(rejection)),
    }
}

/// Rejects a node that definitely cannot join, with a specific error. If a member with the same name is
/// unreachable from this node, the decision is left to the leader.
async fn precheck(metadata: &Metadata, member: &Member) -> Result<(), JoinError> {
    let unknown =
        |why: &dyn std::fmt::Display| JoinError::Unavailable(ProposeError::Unknown(why.to_string()));
    let view = metadata.read(Duration::from_secs(5)).await.map_err(|_| ProposeError::NoLeader)?;
    if view.removed(member.id).map_err(|error| unknown(&error))? {
        return Err(JoinError::Rejected(Rejection::Removed));
    }
    if member.max_level < view.level().map_err(|error| unknown(&error))? {
        return Err(JoinError::Rejected(Rejection::LevelUnsupported));
    }
    let members = view.members().map_err(|error| unknown(&error))?;
    let Some(other) = find_name_conflict(&members, member) else { return Ok(()) };
    let silence = metadata.0.members.since_peer_contact(other.id);
    if other.id == metadata.id() || silence.is_some_and(|silence| silence < NAME_REUSE_TIMEOUT) {
        return Err(JoinError::Rejected(Rejection::NameTaken { by: other.id }));
    }
    Ok(())
}
