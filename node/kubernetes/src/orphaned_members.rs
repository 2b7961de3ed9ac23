//! The leader drains members whose Pods were removed by a scale-down before they could leave.
//!
//! Such members were killed while draining, or stopped while the API was unreachable. They are drained and never
//! forcibly removed, so the cluster keeps track of blobs that only they have.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use trow_api_admin::pod_name::ordinal;
use trow_cluster::drain::drain_blocker;
use trow_raft_consensus::{Metadata, SinceContact};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Member, MemberState, NodeId};

use super::Kubernetes;
use super::failure_log::FailureLog;
use super::scale::Scale;

/// The interval between the leader's checks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Finds a member to drain: its Pod was removed by a scale-down, and it has been unreachable for the
/// grace period.
fn find_orphan<'m>(
    members: &'m [Member],
    set: &str,
    scale: &Scale,
    is_silent: impl Fn(NodeId) -> bool,
) -> Option<&'m Member> {
    members.iter().find(|member| {
        let is_gone = ordinal(set, &member.name).is_some_and(|ordinal| scale.is_scaled_down(ordinal));
        is_gone
            && member.state != MemberState::Draining
            && is_silent(member.id)
            && drain_blocker(member, members).is_none()
    })
}

/// Drains orphaned members while this node is the leader. Never returns.
pub async fn drain_orphans(kubernetes: Kubernetes, metadata: Metadata, silence: SinceContact) {
    let (started, mut trouble) = (Instant::now(), FailureLog::default());
    loop {
        sleep(POLL_INTERVAL.min(metadata.repair_grace())).await;
        let Some(scale) = kubernetes.scale.borrow().filter(|_| metadata.is_leader()) else { continue };
        let Ok(members) = metadata.local().members() else { continue };
        let is_silent = |node: NodeId| {
            node != metadata.id()
                && silence(node).unwrap_or_else(|| started.elapsed()) >= metadata.repair_grace()
        };
        let Some(member) = find_orphan(&members, &kubernetes.names.set, &scale, is_silent) else { continue };
        let command = Command::SetMemberState { node: member.id, state: MemberState::Draining };
        let proposed = metadata.propose(SYSTEM, command).await;
        if proposed.is_ok() {
            tracing::info!(member = member.name, "draining unreachable node after scale-down");
        }
        trouble.record("drain a node after scale-down", &proposed);
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Generation;

    use super::*;

    fn member(id: u64, name: &str, state: MemberState) -> Member {
        Member {
            id: NodeId(id),
            name: name.to_owned(),
            zone: String::new(),
            state,
            generation: Generation(0),
            max_level: 1,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        }
    }

    #[test]
    fn only_silent_members_whose_pod_is_not_wanted_are_set_draining() {
        use MemberState::{Active, Draining, Retired};
        let mut members =
            vec![member(1, "trow-0", Active), member(4, "trow-3", Retired), member(5, "trow-4", Active)];
        let scale = |replicas| Scale { start: 0, replicas, is_deleted: false, keeps_pods: false };
        let found = |members: &[Member], replicas, silent: &[u64]| {
            find_orphan(members, "trow", &scale(replicas), |node| silent.contains(&node.0))
                .map(|member| member.id.0)
        };
        assert_eq!(found(&members, 3, &[1, 4]), Some(4));
        assert_eq!(found(&members, 3, &[1]), None, "those that answer leave by themselves");
        assert_eq!(found(&members, 5, &[1, 4, 5]), None, "they come back");
        assert_eq!(found(&members, 0, &[1, 4, 5]), None, "all stop, and start again later");
        members[1].state = Draining;
        assert_eq!(found(&members, 3, &[1, 4]), None, "it leaves already");
        members[0].state = Draining;
        assert_eq!(found(&members, 3, &[5]), None, "nobody could take over");
        members.push(member(9, "elsewhere", Active));
        assert_eq!(found(&members, 3, &[9]), None, "no Pod of the set");
    }
}
