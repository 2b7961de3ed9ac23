//! Proposes the commands that bootstrap a new cluster.

use std::time::Duration;

use trow_raft_types::command::{SYSTEM, max_level};
use trow_raft_types::{ClusterId, Command, Member, MemberState};

use super::Metadata;

/// How long the leader waits for a quorum to confirm that the cluster is new.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// See [`Metadata::bootstrap_with`].
pub(super) async fn bootstrap(
    metadata: &Metadata,
    rf: u32,
    members: Vec<Member>,
    initial: impl Fn() -> Option<Vec<Command>>,
) -> ClusterId {
    loop {
        if let Some(cluster) = bootstrapped(metadata, &members) {
            return cluster;
        }
        if metadata.0.status.leader() == Some(metadata.id())
            && let Some(initial) = initial_commands(metadata, &initial).await
        {
            propose_missing(metadata, rf, &members, initial).await;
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

/// Returns the commands that must still precede the first member, or `None` if that is not known yet.
async fn initial_commands(
    metadata: &Metadata,
    initial: impl Fn() -> Option<Vec<Command>>,
) -> Option<Vec<Command>> {
    if !metadata.local().members().ok()?.is_empty() {
        return Some(Vec::new());
    }
    let commands = initial()?;
    // A new leader may not have applied its log yet, and these commands must never reach an existing cluster.
    let is_needed =
        !commands.is_empty() && metadata.read(READ_TIMEOUT).await.ok()?.members().ok()?.is_empty();
    Some(if is_needed { commands } else { Vec::new() })
}

/// Proposes the remaining bootstrap commands. A previous leader may have completed some of them.
async fn propose_missing(metadata: &Metadata, rf: u32, members: &[Member], initial: Vec<Command>) {
    let view = metadata.local();
    let mut commands = Vec::new();
    if view.cluster().ok().flatten().is_none() {
        // The level must be one that every member supports.
        let level = members.iter().map(|member| member.max_level).chain([max_level()]).min().unwrap_or(1);
        commands.push(Command::Bootstrap { cluster: ClusterId(rand::random()), rf, level });
    }
    commands.extend(initial);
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
