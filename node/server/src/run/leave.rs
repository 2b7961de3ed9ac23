//! Drains a node before it stops permanently: its open requests finish, its blobs move to other nodes, and then its
//! membership ends.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use trow_api_admin::text::pluralize;
use trow_blobs::ClusterBlobs;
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
    listeners: &mut JoinHandle<anyhow::Result<()>>,
    uploads: &ClusterBlobs,
    signals: &mut Signals,
    deadline: Instant,
) {
    let drain = async {
        // Slow clients must leave most of the time for moving blobs.
        finish_requests(listeners, uploads, deadline.saturating_duration_since(Instant::now()) / 3).await;
        until_removed(kubernetes, cluster).await
    };
    tokio::select! {
        () = signals.next() => tracing::warn!("received second signal, exiting before drain completed"),
        () = sleep_until(deadline) => {
            let text = "is out of time, exiting before drain completed: keep its volume, and see `trow cluster status`";
            emit_warning(kubernetes, "DrainIncomplete", &format!("{} {text}", cluster.peers.me().name)).await;
        }
        left = drain => match left {
            Ok(()) => {}
            Err(error) => tracing::error!(cause = %error, "failed to read the metadata store, exiting before drain completed"),
        },
    }
}

/// Waits for open client requests and hands over open uploads, for at most `limit`. Both need this node to be a
/// member, and a drain can remove it within seconds.
async fn finish_requests(
    listeners: &mut JoinHandle<anyhow::Result<()>>,
    uploads: &ClusterBlobs,
    limit: Duration,
) {
    tracing::info!("finishing open requests before the drain");
    let finished = async {
        // The handover waits for requests that other nodes have forwarded to this one.
        let _ = tokio::join!(listeners, uploads.hand_off_uploads(limit));
        // This node may have become the coordinator of further uploads in the meantime.
        uploads.hand_off_uploads(limit).await;
    };
    if timeout(limit, finished).await.is_err() {
        tracing::warn!(seconds = limit.as_secs(), "starting the drain with requests still open");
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
