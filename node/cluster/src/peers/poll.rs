//! Keeps the peer table up to date: follows the membership in the metadata, polls each member's status, and
//! rediscovers members whose address has changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use trow_raft_consensus::Metadata;
use trow_raft_types::NodeId;

use super::hooks::Hooks;
use super::status::{PeerStatus, StatusFn};
use super::traffic::Kind;
use super::{Peers, control, discovery};

/// The interval and timeout of status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between two reads of the membership.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(50);
/// The time without contact after which a member is searched for at the join addresses, and the interval
/// between searches.
pub(super) const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

/// Starts serving control requests from `metadata` and `status`, and polling the members. Call it only once.
pub fn start(peers: &Peers, metadata: &Metadata, status: StatusFn) {
    peers.0.hooks.store(Some(Arc::new(Hooks::new(metadata.clone(), status))));
    tokio::spawn(follow_state(peers.clone(), metadata.clone()));
    tokio::spawn(poll(peers.clone()));
}

/// Keeps the cluster ID and the members in sync with the metadata.
async fn follow_state(peers: Peers, metadata: Metadata) {
    let inner = &peers.0;
    let mut applied = metadata.applied();
    loop {
        applied.mark_unchanged();
        let view = metadata.local();
        if let (Ok(Some(cluster)), Ok(members)) = (view.cluster(), view.members()) {
            peers.set_cluster(cluster);
            let is_removed = |id| view.removed(id).unwrap_or(false);
            inner.local.table.set_members(&members, &metadata.voters(), is_removed);
            if is_removed(peers.id()) {
                inner.removed.send_replace(true);
            }
        }
        drop(view);
        tokio::select! {
            () = inner.local.closing.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
        }
        tokio::time::sleep(MEMBERSHIP_INTERVAL).await;
    }
}

/// Polls each member's status until shutdown.
async fn poll(peers: Peers) {
    let mut tick = interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut asking, mut busy) = (JoinSet::new(), BTreeSet::new());
    let mut silent = BTreeSet::new();
    let (mut search, mut searched) = (JoinSet::new(), tokio::time::Instant::now());
    loop {
        tokio::select! {
            () = peers.0.local.closing.cancelled() => return,
            Some(Ok(node)) = asking.join_next() => { busy.remove(&node); }
            Some(_) = search.join_next() => {}
            _ = tick.tick() => {
                log_reachability(&peers, &mut silent);
                peers.0.direct.close_idle();
                for member in peers.0.local.table.members() {
                    if busy.insert(member.id) {
                        let peers = peers.clone();
                        asking.spawn(async move {
                            let _ = request_status(&peers, member.id, false, POLL_TIMEOUT).await;
                            member.id
                        });
                    }
                }
                if search.is_empty() && searched.elapsed() > UNREACHABLE_AFTER && needs_rediscovery(&peers) {
                    searched = tokio::time::Instant::now();
                    let peers = peers.clone();
                    search.spawn(async move { discovery::hello_all(&peers).await });
                }
            }
        }
    }
}

/// Logs once when a member becomes unreachable, and once when it is reachable again.
fn log_reachability(peers: &Peers, silent: &mut BTreeSet<NodeId>) {
    for member in peers.0.local.table.members() {
        let Some(silence) = member.since_contact else { continue };
        let is_silent = silence > UNREACHABLE_AFTER;
        if is_silent && silent.insert(member.id) {
            tracing::warn!(node = %member.id, name = member.name, "peer is unreachable");
        } else if !is_silent && silent.remove(&member.id) {
            tracing::info!(node = %member.id, name = member.name, "peer is reachable again");
        }
    }
}

fn needs_rediscovery(peers: &Peers) -> bool {
    let table = &peers.0.local.table;
    let is_silent = |silence: Option<Duration>| silence.is_none_or(|silence| silence > UNREACHABLE_AFTER);
    let mut members = table.members().into_iter();
    !peers.0.join.is_empty()
        && members.any(|member| is_silent(member.since_contact) && !table.has_fixed_address(member.id))
}

async fn request_status(peers: &Peers, node: NodeId, audit: bool, limit: Duration) -> Option<PeerStatus> {
    let channel = peers.channel(node, Kind::Control).ok()?;
    let table = &peers.0.local.table;
    match timeout(limit, control::status(peers.me(), channel, audit)).await {
        Ok(Ok(Some(status))) => {
            table.set_status(node, Some(status.clone()));
            Some(status)
        }
        Ok(Ok(None)) => {
            if !peers.0.removed.send_replace(true) {
                tracing::warn!(by = %node, "this node was removed from the cluster");
            }
            None
        }
        Ok(Err(cause)) => {
            tracing::debug!(%node, %cause, "failed to get peer status");
            table.set_status(node, None);
            None
        }
        Err(_) => None,
    }
}

/// Requests the status of all other members concurrently, with the audit if `audit` is set. Returns `None` for
/// members that do not respond within `limit`. An earlier version may be slow to compute the audit, so each
/// member is also asked for its plain status as a fallback.
pub async fn status_all(peers: &Peers, audit: bool, limit: Duration) -> Vec<(NodeId, Option<PeerStatus>)> {
    let answers = peers.0.local.table.members().into_iter().map(|member| async move {
        let full = async { if audit { request_status(peers, member.id, true, limit).await } else { None } };
        let (full, short) = tokio::join!(full, request_status(peers, member.id, false, limit));
        (member.id, full.or(short))
    });
    join_all(answers).await
}
