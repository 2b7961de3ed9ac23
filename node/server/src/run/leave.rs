//! A node's part in its own drain: its open requests finish, its blobs move to other nodes, and then its membership
//! ends.
//!
//! A scale-down closes the listeners first, because the Pod is already stopping. After `trow cluster drain`, the node
//! serves clients until its partitions have moved.

use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use trow_api_admin::text::pluralize;
use trow_blobs::ClusterBlobs;
use trow_cache::cache::Cache;
use trow_cluster::drain::drain_blocker;
use trow_kubernetes::{Kubernetes, are_all_stopping, emit_event, emit_warning};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, drain_release};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, MemberState, NodeId, Outcome, Partition};

use super::cluster::Cluster;
use super::content::Content;
use super::end::{ExitReason, Signals};

/// The intervals at which progress is checked and reported.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// Short, so that a drain that begins just after startup does not count as resumed.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after another node has failed to take a cache entry.
const COPY_RETRY: Duration = Duration::from_secs(5);

/// Drains this node and returns when the cluster has removed it. A second signal or the deadline aborts the wait. The
/// other nodes then finish the drain if they have replicas of all its blobs.
pub(super) async fn leave(
    kubernetes: &Kubernetes,
    cluster: &Cluster,
    listeners: &mut JoinHandle<anyhow::Result<()>>,
    content: &Content,
    signals: &mut Signals,
    deadline: Instant,
) {
    let drain = async {
        // Slow clients must leave most of the time for moving blobs.
        finish_requests(listeners, &content.blobs, deadline.saturating_duration_since(Instant::now()) / 3)
            .await;
        tokio::select! {
            left = until_removed(kubernetes, cluster) => left,
            error = release(&cluster.metadata, &content.cache) => Err(error),
        }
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

/// Waits until this node is draining and has no partition left. Its metadata counts only once `confirmed` is true,
/// because the volume of a node that has left may still show the drain. Sets `is_resumed` if the drain began before that.
pub(super) async fn until_emptied(metadata: &Metadata, confirmed: impl Fn() -> bool, is_resumed: &mut bool) {
    while !confirmed() {
        sleep(CONFIRM_INTERVAL).await;
    }
    *is_resumed = is_draining(metadata).unwrap_or(false);
    let is_emptied = || -> Result<bool, StateError> {
        let (view, id) = (metadata.local(), metadata.id());
        Ok(is_draining(metadata)? && !view.partitions()?.iter().any(|partition| is_on(partition, id)))
    };
    while !is_emptied().unwrap_or(false) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits up to `limit` for open requests, and then until the cluster has removed this node or a signal arrives. The
/// listeners must be closing.
pub(super) async fn finish_drain(
    cluster: &Cluster,
    listeners: &mut JoinHandle<anyhow::Result<()>>,
    content: &Content,
    signals: &mut Signals,
    limit: Duration,
) -> ExitReason {
    let mut removed = cluster.peers.removed();
    let finished = async {
        finish_requests(listeners, &content.blobs, limit).await;
        release(&cluster.metadata, &content.cache).await
    };
    tokio::select! {
        biased;
        _ = removed.wait_for(|removed| *removed) => ExitReason::Left,
        () = signals.next() => ExitReason::Stopped,
        error = finished => {
            tracing::error!(cause = %error, "failed to read the metadata store, exiting before drain completed");
            ExitReason::Stopped
        }
    }
}

/// Once this node is draining, copies its pinned and used cache entries to other nodes, and then lets the leader end
/// the drain. Returns only if the metadata store cannot be read.
async fn release(metadata: &Metadata, cache: &Cache) -> StateError {
    loop {
        if let Err(error) = try_release(metadata, cache).await {
            return error;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn try_release(metadata: &Metadata, cache: &Cache) -> Result<(), StateError> {
    if !is_draining(metadata)? || drain_release::released(&metadata.local())?.contains(&metadata.id()) {
        return Ok(());
    }
    let left = cache.replicate_protected().await?;
    if left > 0 {
        tracing::warn!(blobs = left, "no other node has accepted blobs of pinned or used images, will retry");
        sleep(COPY_RETRY).await;
        return Ok(());
    }
    let command = drain_release::release(&metadata.local(), metadata.id())?;
    // The next attempt reads whether this one took effect.
    let _ = metadata.propose(SYSTEM, command).await;
    Ok(())
}

fn is_draining(metadata: &Metadata) -> Result<bool, StateError> {
    Ok(metadata.local().member(metadata.id())?.is_some_and(|me| me.state == MemberState::Draining))
}

fn is_on(partition: &Partition, node: NodeId) -> bool {
    partition.owned_by(node) || partition.sources.contains(&node)
}

/// Waits for open client requests and hands over open uploads, for at most `limit`. Both need this node to be a
/// member, and a drain can remove it within seconds.
async fn finish_requests(
    listeners: &mut JoinHandle<anyhow::Result<()>>,
    uploads: &ClusterBlobs,
    limit: Duration,
) {
    tracing::info!("finishing open requests before leaving the cluster");
    let finished = async {
        // The handover waits for requests that other nodes have forwarded to this one.
        tokio::join!(super::stop::until_closed(listeners), uploads.hand_off_uploads(limit));
        // This node may have become the coordinator of further uploads in the meantime.
        uploads.hand_off_uploads(limit).await;
    };
    if timeout(limit, finished).await.is_err() {
        tracing::warn!(seconds = limit.as_secs(), "leaving the cluster with requests still open");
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
            let left = partitions.iter().filter(|partition| is_on(partition, id)).count();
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
