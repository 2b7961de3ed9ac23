//! Delays the stop of a Pod while the quorum depends on it.
//!
//! A StatefulSet's rolling update ignores the PodDisruptionBudget, and deletes a Pod even while another one is down.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use trow_api_admin::types::node::{LOG_DIVERGED, LOG_INCOMPLETE};
use trow_cluster::peers::{PeerStatus, poll};
use trow_cluster::problems::member_name;
use trow_kubernetes::{Kubernetes, emit_warning, is_replaced};
use trow_raft_types::NodeId;

use super::cluster::Cluster;
use super::end::Signals;
use crate::ops::STOPPING;

const STOP_DELAYED: &str = "stop_delayed";
const POLL: Duration = Duration::from_secs(1);
/// A cluster that has had no leader for this long has no quorum to protect.
const ELECTION: Duration = Duration::from_secs(10);
/// How often the event is repeated. Kubernetes keeps events for an hour.
const REPEAT: Duration = Duration::from_secs(1800);

/// Keeps serving until the other voters have a quorum without this node, and then reports it as stopping.
/// A second signal or the deadline ends the wait.
pub(super) async fn wait(
    kubernetes: &Kubernetes,
    cluster: &Cluster,
    signals: &mut Signals,
    deadline: Instant,
) {
    tokio::select! {
        () = until_dispensable(kubernetes, cluster) => {}
        () = signals.next() => tracing::warn!("received second signal, stopping without waiting for other voters"),
        () = sleep_until(deadline) => emit_warning(kubernetes, "QuorumWaitExpired", "stopping although the quorum depends on this node").await,
    }
    cluster.readiness.stop();
    cluster.problems.clear(STOP_DELAYED);
}

async fn until_dispensable(kubernetes: &Kubernetes, Cluster { peers, metadata, problems, .. }: &Cluster) {
    // Announced first, so that Pods which are deleted together do not rely on each other.
    problems.set(STOP_DELAYED, "is about to stop".to_owned(), "wait until it has restarted".to_owned());
    // A voter that is only a moment behind causes no warning.
    let (mut applied, mut warn_at) = (*metadata.applied().borrow(), Instant::now() + POLL);
    loop {
        let earlier = std::mem::replace(&mut applied, *metadata.applied().borrow());
        let missing = awaited_voters(
            metadata.id(),
            &metadata.voters(),
            &poll::status_all(peers, false, POLL).await,
            earlier,
        );
        let leadership = metadata.leadership();
        let has_quorum = leadership.quorum || leadership.since.elapsed().is_ok_and(|lost| lost < ELECTION);
        if missing.is_empty() || !has_quorum || metadata.fork().is_some() || !is_replaced(kubernetes).await {
            return;
        }
        let names = missing.into_iter().map(|id| member_name(metadata, id)).collect::<Vec<_>>().join(", ");
        let text =
            format!("is delaying its shutdown, because the quorum depends on it until {names} is back");
        let remedy =
            format!("fix or replace {names}; see docs/kubernetes/upgrade.md#a-pod-stays-terminating");
        problems.set(STOP_DELAYED, text.clone(), remedy);
        if warn_at <= Instant::now() {
            emit_warning(kubernetes, "WaitingForQuorum", &format!("{} {text}", peers.me().name)).await;
            warn_at = Instant::now() + REPEAT;
        }
        sleep(POLL).await;
    }
}

/// Returns the voters whose absence makes `me` essential to the quorum. A voter is back once it has applied the
/// entry `applied`.
fn awaited_voters(
    me: NodeId,
    voters: &BTreeSet<NodeId>,
    statuses: &[(NodeId, Option<PeerStatus>)],
    applied: u64,
) -> Vec<NodeId> {
    let is_available = |voter: &NodeId| {
        let Some((_, Some(status))) = statuses.iter().find(|(id, _)| id == voter) else { return false };
        let health = status.health.clone().unwrap_or_default();
        let has = |kind| health.problems.iter().any(|problem| problem.kind == kind);
        // Of two nodes that wait, the one with the higher id stops first.
        let stops = health.not_ready.as_deref() == Some(STOPPING) || (has(STOP_DELAYED) && *voter > me);
        !stops
            && !has(LOG_INCOMPLETE)
            && !has(LOG_DIVERGED)
            && status.leader.is_some()
            && status.applied >= applied
    };
    let (available, missing): (Vec<NodeId>, _) =
        voters.iter().copied().filter(|voter| *voter != me).partition(is_available);
    // A diverged majority recovers only by electing another leader.
    let problems = statuses
        .iter()
        .filter_map(|(_, status)| status.as_ref()?.health.as_ref())
        .flat_map(|it| &it.problems);
    if problems.filter(|problem| problem.kind == LOG_DIVERGED).count() > voters.len() / 2 {
        return Vec::new();
    }
    // One or two voters lose their quorum in any restart.
    let is_essential = voters.len() > 2 && voters.contains(&me) && available.len() <= voters.len() / 2;
    if is_essential { missing } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use trow_api_admin::types::node::NodeProblem;
    use trow_cluster::peers::PeerHealth;

    use super::*;

    /// What the voter `me` waits for, given the state of each voter from 1 on.
    fn awaited_by(me: u64, states: &[&str]) -> Vec<u64> {
        let status = |state: &&str| {
            let problem =
                NodeProblem { kind: (*state).to_owned(), text: String::new(), remedy: String::new() };
            let health = Some(PeerHealth {
                not_ready: Some((*state).to_owned()),
                problems: vec![problem],
                ..PeerHealth::default()
            });
            let applied = u64::from(*state != "behind");
            (*state != "down").then(|| PeerStatus {
                applied,
                leader: Some(NodeId(1)),
                health,
                ..PeerStatus::default()
            })
        };
        let statuses: Vec<_> = (1..).map(NodeId).zip(states.iter().map(status)).collect();
        let voters = statuses.iter().map(|(id, _)| *id).collect();
        awaited_voters(NodeId(me), &voters, &statuses, 1).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_voter_waits_only_if_another_ones_absence_makes_it_essential() {
        for absent in ["down", "behind", STOPPING, LOG_INCOMPLETE, LOG_DIVERGED] {
            assert_eq!(awaited_by(1, &["up", "up", absent]), [3], "{absent}");
        }
        assert_eq!(awaited_by(1, &["up", "up", "up", "down", "down"]), [4, 5]);
        for states in [
            &["up"][..],
            &["up", "down"],
            &["up"; 3],
            &["up", LOG_DIVERGED, LOG_DIVERGED],
            &["up", "up", "up", "up", "down"],
        ] {
            assert!(awaited_by(1, states).is_empty(), "{states:?}");
        }
        assert!(awaited_by(4, &["up", "up", "down"]).is_empty(), "a learner");
    }

    #[test]
    fn two_waiting_voters_stop_one_at_a_time() {
        let states = [STOP_DELAYED, STOP_DELAYED, "up"];
        assert_eq!((awaited_by(1, &states), awaited_by(2, &states)), (vec![2], vec![]));
    }
}
