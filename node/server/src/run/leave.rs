//! Drains a node before it stops permanently: its blobs move to other nodes, then its membership ends.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use trow_api_admin::text::pluralize;
use trow_cluster::drain::drain_blocker;
use trow_kubernetes::{Kubernetes, are_all_stopping, emit_event, emit_warning};
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, MemberState, Outcome};

use super::cluster::Cluster;
use super::end::Signals;

/// The intervals at which progress is checked and reported.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// Drains this node and returns when the cluster has removed it. A second signal or the deadline aborts the wait. The
/// other nodes then finish the drain if they have replicas of all its blobs.
pub(super) async fn leave(
    kubernetes: &Kubernetes,
    cluster: &Cluster,
    signals: &mut Signals,
    deadline: Instant,
) {
    tokio::select! {
        () = signals.next() => tracing::warn!("received second signal, exiting before drain completed"),
        () = sleep_until(deadline) => {
            let text = "is out of time, exiting before drain completed: keep its volume, and see `trow cluster status`";
            emit_warning(kubernetes, "DrainIncomplete", &format!("{} {text}", cluster.peers.me().name)).await;
        }
        left = until_removed(kubernetes, cluster) => match left {
            Ok(()) => {}
            Err(error) => tracing::error!(cause = %error, "failed to read the metadata store, exiting before drain completed"),
        },
    }
}

async fn until_removed(kubernetes: &Kubernetes, cluster: &Cluster) -> Result<(), StateError> {
    let Cluster { peers, metadata, .. } = cluster;
    let (id, removed, mut tell_at) = (metadata.id(), peers.removed(), Instant::now());
    loop {
        let view = metadata.local();
        if *removed.borrow() || view.removed(id)? {
            tracing::info!("drain completed, this node has left the cluster");
            emit_event(
                kubernetes,
                "Left",
                &format!("{} has left the cluster; its volume may be deleted, and has the cluster's secrets until then (see docs/operations/rotate-secrets.md)", peers.me().name),
            )
            .await;
            return Ok(());
        }
        let Some(me) = view.member(id)? else { return Ok(()) };
        if let Some(why) = drain_blocker(&me, &view.members()?) {
            tracing::warn!(cause = why, "this node cannot be drained, stopping without a drain");
            return Ok(());
        }
        let partitions = view.partitions()?;
        drop(view);
        if are_all_stopping(kubernetes, metadata.leadership().quorum).await {
            tracing::warn!("all nodes are stopping, exiting before drain completed; keep this volume");
            return Ok(());
        }
        if me.state != MemberState::Draining {
            set_draining(metadata).await;
        }
        if tell_at <= Instant::now() {
            let holds = |partition: &&trow_raft_types::Partition| {
                partition.owned_by(id) || partition.sources.contains(&id)
            };
            let left = partitions.iter().filter(holds).count();
            let left = format!("{} of {}", left, pluralize(partitions.len() as u64, "partition"));
            tracing::info!(left, "draining this node after scale-down");
            emit_event(
                kubernetes,
                "Leaving",
                &format!("{} is moving its blobs to other nodes: {left} left", me.name),
            )
            .await;
            tell_at = Instant::now() + REPORT_INTERVAL;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn set_draining(metadata: &Metadata) {
    let command = Command::SetMemberState { node: metadata.id(), state: MemberState::Draining };
    match metadata.propose(SYSTEM, command).await.map(|applied| applied.outcome) {
        Ok(Outcome::Rejected(why)) => {
            tracing::warn!(cause = %why, "drain is blocked, will retry")
        }
        Ok(_) => {}
        Err(error) => {
            tracing::info!(cause = %error, "failed to start drain, will retry")
        }
    }
}
