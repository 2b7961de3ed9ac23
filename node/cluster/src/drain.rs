//! Decides whether a member can be drained.

use trow_raft_types::{Member, MemberState};

/// Returns the reason that `leaver` cannot be drained, if any. Without another member to take its blobs, the
/// drain would never finish, and it cannot be undone.
pub fn drain_blocker(leaver: &Member, members: &[Member]) -> Option<String> {
    let mut others = members.iter().filter(|member| member.id != leaver.id).peekable();
    let (alone, is_leaving) = (others.peek().is_none(), leaver.state == MemberState::Draining);
    let which = match others.all(|other| other.state == MemberState::Draining) {
        true if alone => "the only member",
        true if !is_leaving => "the only member that is not draining",
        _ => return None,
    };
    Some(format!(
        "{} is {which}: add a node first, or stop it if the registry is not needed any more",
        leaver.name
    ))
}
