//! Proposes the commands that bootstrap a new cluster.

use std::time::Duration;

use trow_raft_types::command::{SYSTEM, max_level};
use trow_raft_types::{ClusterId, Command, Member, MemberState};

use super::Metadata;

/// See [`Metadata::bootstrap`].
pub(super) async fn bootstrap(metadata: &Metadata, rf: u32, members: Vec<Member>) -> ClusterId {
    loop {
        if let Some(cluster) = bootstrapped(metadata, &members) {
            return cluster;
        }
        if metadata.0.status.leader() == Some(metadata.id()) {
            propose_missing(metadata, rf, &members).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the cluster ID once it is set and none of `members` is still [`MemberState::Joining`].
fn bootstrapped(metadata: &Metadata, members: &[Member]) -> Option<ClusterId> {
    let view = metadata.local();
    let done = |member: &Member| {
        let row = view.member(member.id).ok().flatten();
        row.is_some_and(|row| row.state != MemberState::Joining) || view.removed(member.id).unwrap_or(false)
    };
    let cluster = view.cluster().ok().flatten();
    cluster.filter(|_| members.iter().all(done))
}

/// Proposes the remaining bootstrap commands. A previous leader may have completed some of them.
async fn propose_missing(metadata: &Metadata, rf: u32, members: &[Member]) {
    let view = metadata.local();
    let mut commands = Vec::new();
    if view.cluster().ok().flatten().is_none() {
        // The level must be one that every member supports.
        let level = members.iter().map(|member| member.max_level).chain([max_level()]).min().unwrap_or(1);
        commands.push(Command::Bootstrap { cluster: ClusterId(rand::random()), rf, level });
    }
    for member in members {
        let row = view.member(member.id).ok().flatten();
        if row.is_none() {
            commands.push(Command::ChangeMember { member: member.clone() });
        }
        if row.is_none_or(|row| row.state == MemberState::Joining) {
            commands.push(Command::SetMemberState { node: member.id, state: MemberState::Active });
        }
    }
    for command in commands {
        if let Err(error) = metadata.propose(SYSTEM, command).await {
            tracing::info!(cause = %error, "leaving the rest of the bootstrap to the next leader");
            return;
        }
    }
}
