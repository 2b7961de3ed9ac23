//! `members/<node>`: drains and removes members.

mod last_replicas;

use trow_api_admin::endpoints::cluster::{DrainMember, RemoveMember};
use trow_api_admin::health::POSSIBLY_LOST_AFTER;
use trow_api_admin::types::node::LOG_DIVERGED;
use trow_api_admin::types::status::MemberChange;
use trow_cluster::drain::drain_blocker;
use trow_cluster::peers::PeerStatus;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Member, MemberState, NodeId};

use super::error::AdminError;
use super::metadata::{PROPAGATION_TIMEOUT, READ_BEFORE_WRITE_TIMEOUT, commit, commit_response};
use super::request::Request;
use super::router::Scope;
use super::survey::{MemberReport, Members, SURVEY_TIMEOUT, SurveyKind};
use crate::metadata::Committed;

pub(crate) fn routes(routes: &mut Scope<'_, dyn Members>) {
    routes.add(drain);
    routes.add(remove);
}

/// Drains a member: its partitions are reassigned, then it leaves the cluster.
async fn drain(r: Request<DrainMember, dyn Members>) -> Result<Committed<MemberChange>, AdminError> {
    let member = find(&r.metadata, &r.parameters()?.node).await?;
    start_drain(&r.metadata, r.actor(), &member).await
}

async fn start_drain(
    metadata: &Metadata,
    actor: &str,
    member: &Member,
) -> Result<Committed<MemberChange>, AdminError> {
    if let Some(why) = drain_blocker(member, &metadata.local().members()?) {
        return Err(AdminError::Conflict(why));
    }
    let command = Command::SetMemberState { node: member.id, state: MemberState::Draining };
    change_member(metadata, actor, member, command).await
}

/// Drains a member that can hand over its replicas, and removes any other unless that loses an image.
async fn remove(r: Request<RemoveMember, dyn Members>) -> Result<Committed<MemberChange>, AdminError> {
    let (metadata, cluster) = (&r.metadata, &*r.state);
    let RemoveMember { node, force } = r.parameters()?;
    let member = find(metadata, &node).await?;
    let answers = cluster.survey(SurveyKind::Alive, SURVEY_TIMEOUT).await;
    let status = answers.iter().find(|answer| answer.node == member.id).and_then(MemberReport::latest_status);
    if !force && status.is_some_and(|status| !has_diverged(status)) {
        return start_drain(metadata, r.actor(), &member).await;
    }
    check_quorum_without(metadata, &answers, &member)?;
    // A diverged node rejoins with its blobs.
    if !force && status.is_none() {
        last_replicas::check(metadata, cluster, &answers, &member).await?;
    }
    change_member(metadata, r.actor(), &member, Command::RemoveMember { node: member.id }).await
}

/// Returns whether a node has stopped applying entries, so that it would never learn of its drain.
fn has_diverged(status: &PeerStatus) -> bool {
    status.health.iter().flat_map(|health| &health.problems).any(|problem| problem.kind == LOG_DIVERGED)
}

/// Rejects removing `member` if the remaining reachable voters would not form a quorum.
fn check_quorum_without(
    metadata: &Metadata,
    answers: &[MemberReport],
    member: &Member,
) -> Result<(), AdminError> {
    let voters = metadata.voters();
    if !voters.contains(&member.id) {
        return Ok(());
    }
    let answered = |voter: &NodeId| answers.iter().any(|a| a.node == *voter && a.latest_status().is_some());
    let stay: Vec<NodeId> = voters.into_iter().filter(|voter| *voter != member.id).collect();
    if stay.is_empty() {
        return Err(AdminError::Conflict(format!("{} is the only voter and cannot be removed", member.name)));
    }
    let up = stay.iter().filter(|voter| answered(voter)).count();
    if up * 2 > stay.len() {
        // A removed leader stops before it changes the voter set, so the current set must elect its successor.
        if metadata.leadership().leader == Some(member.id) && up * 2 <= stay.len() + 1 {
            return Err(AdminError::Conflict(format!(
                "{0} is the leader, and too few other nodes remain to elect a new one: use `trow cluster drain {0}` instead",
                member.name
            )));
        }
        return Ok(());
    }
    let gone = |member: &Member| {
        let silent = answers.iter().find(|answer| answer.node == member.id);
        stay.contains(&member.id)
            && silent.is_some_and(|answer| {
                answer.latest_status().is_none() && answer.unreachable_for >= POSSIBLY_LOST_AFTER
            })
    };
    let members = metadata.local().members()?;
    let gone: Vec<&str> =
        members.iter().filter(|member| gone(member)).map(|member| member.name.as_str()).collect();
    let or = match gone.as_slice() {
        [] => String::new(),
        gone => format!(", or first remove any that are permanently lost: {}", gone.join(", ")),
    };
    Err(AdminError::Conflict(format!(
        "removing {} would leave {up} of {} voters reachable, which is not a quorum: start the others first{or}",
        member.name,
        stay.len()
    )))
}

async fn change_member(
    metadata: &Metadata,
    actor: &str,
    member: &Member,
    command: Command,
) -> Result<Committed<MemberChange>, AdminError> {
    let applied = commit(metadata, actor, command).await?;
    metadata.wait_applied_everywhere(applied.index, PROPAGATION_TIMEOUT).await;
    tracing::info!(member = %member.id, name = member.name, index = applied.index, "membership changed");
    let body = MemberChange {
        node: member.name.clone(),
        node_id: member.id,
        log_id: applied.index,
        is_this_node: member.id == metadata.id(),
    };
    Ok(commit_response(body, &applied))
}

/// Returns the member with this name or ID.
async fn find(metadata: &Metadata, node: &str) -> Result<Member, AdminError> {
    let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
    let members = view.members()?;
    let id = node.parse::<NodeId>().ok();
    // A name that looks like an ID also matches, unless another member has that ID.
    let found = members.iter().find(|member| Some(member.id) == id);
    let found = found.or_else(|| members.iter().find(|member| member.name == node)).cloned();
    found.ok_or_else(|| AdminError::NotFound(format!("{node:?} is not the name or ID of a node")))
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Generation;

    use super::*;

    fn member(id: u64, state: MemberState) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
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
    fn the_last_one_that_could_take_over_is_not_drained() {
        use MemberState::{Active, Draining, Joining, Retired};
        let refused = |states: &[MemberState]| {
            let members: Vec<Member> = (1..).zip(states).map(|(id, state)| member(id, *state)).collect();
            drain_blocker(&members[0], &members)
        };
        let alone =
            "n1 is the only member: add a node first, or stop it if the registry is not needed any more";
        assert_eq!(refused(&[Active]).as_deref(), Some(alone));
        assert_eq!(refused(&[Draining]).as_deref(), Some(alone), "asked once more, it would wait in vain");
        for other in [Active, Joining, Retired] {
            assert_eq!(refused(&[Active, other]), None);
        }
        let last = refused(&[Active, Draining, Draining]).expect("refused");
        assert!(last.starts_with("n1 is the only member that is not draining: add a node"), "{last}");
        assert_eq!(refused(&[Active, Draining, Active]), None);
        assert_eq!(refused(&[Draining, Draining]), None, "the command may be typed again to wait");
    }
}
