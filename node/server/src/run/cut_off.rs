//! Detects that this node is cut off from a quorum that other nodes have, and turns its traffic away.
//!
//! The evidence is the status of a peer that this node still reaches, requests from a majority if it reaches none, or
//! a Kubernetes Lease that the nodes with a quorum renew.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::map_response;
use axum::response::Response;
use http::header::{CONNECTION, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};
use trow_api_oci::http::middleware::{RejectedRequest, mark_rejected};
use trow_api_spec::Problem;
use trow_cluster::peers::Peers;
use trow_kubernetes::{Kubernetes, QuorumLease};
use trow_raft_consensus::Metadata;

use super::self_check::lacks_kubernetes;
use crate::ops::{QuorumAccess, Readiness};

/// The reason reported by a node that is cut off.
pub(super) const CUT_OFF: &str = "cut off from the leader, while other nodes have a quorum";
const REJECTION: &str =
    "this Trow node is cut off from the leader, while other nodes have a quorum: try again";

const POLL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// An older status of a peer is ignored.
const STATUS_AGE: Duration = Duration::from_millis(1500);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the state of this node's access to a quorum up to date. Never returns.
pub(super) async fn watch(
    readiness: Readiness,
    metadata: Metadata,
    peers: Peers,
    kubernetes: Option<Kubernetes>,
) {
    let access = readiness.quorum();
    let lease = async {
        if let Some(kubernetes) = kubernetes {
            let (reader, writer) = (QuorumLease::new(kubernetes.clone()), QuorumLease::new(kubernetes));
            tokio::join!(
                read_lease(reader, access, &metadata),
                renew_lease(writer, &readiness, &metadata, &peers)
            );
        }
    };
    tokio::join!(confirm(access, &metadata), watch_peers(access, &metadata, &peers), lease);
}

async fn confirm(access: &QuorumAccess, metadata: &Metadata) {
    loop {
        let next = Instant::now() + POLL;
        access.record_read(metadata.confirm(READ_TIMEOUT).await.is_ok());
        sleep_until(next).await;
    }
}

async fn watch_peers(access: &QuorumAccess, metadata: &Metadata, peers: &Peers) {
    let mut was_cut_off = false;
    loop {
        if access.is_lost() && peers_show_a_quorum(metadata, peers) {
            access.record_quorum_elsewhere();
        }
        // A node that is catching up after its start is not worth a warning.
        let is_cut_off = access.is_cut_off() && access.was_ever_confirmed();
        match (std::mem::replace(&mut was_cut_off, is_cut_off), is_cut_off) {
            (false, true) => tracing::warn!("cut off from the leader, not ready"),
            (true, false) => tracing::info!("no longer cut off from the leader"),
            _ => {}
        }
        sleep(POLL / 2).await;
    }
}

fn peers_show_a_quorum(metadata: &Metadata, peers: &Peers) -> bool {
    let statuses = peers.fresh_statuses(STATUS_AGE);
    // The leader's heartbeats alone are no evidence: the fault may be its own, and clients may not reach it either.
    let voters = metadata.voters();
    let hears_a_leader = statuses.is_empty()
        && metadata.leadership().leader.is_some_and(|it| it != metadata.id())
        && voters.iter().filter(|voter| peers.only_sends_requests(**voter)).count() > voters.len() / 2;
    hears_a_leader || statuses.values().any(|peer| peer.has_quorum() && peer.is_ready())
}

async fn read_lease(mut lease: QuorumLease, access: &QuorumAccess, metadata: &Metadata) {
    loop {
        let next = Instant::now() + POLL;
        if !access.is_confirmed()
            && let Ok(Some(cluster)) = metadata.local().cluster()
            && lease.was_renewed(cluster).await
        {
            access.record_quorum_elsewhere();
        }
        sleep_until(next).await;
    }
}

/// Renews the Lease while a majority can serve clients, and another member may be cut off. The leader does that, or
/// the other nodes if it cannot use the Kubernetes API.
async fn renew_lease(mut lease: QuorumLease, readiness: &Readiness, metadata: &Metadata, peers: &Peers) {
    let mut renewals = interval(RENEW_INTERVAL);
    renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        renewals.tick().await;
        let (statuses, voters) = (peers.fresh_statuses(STATUS_AGE), metadata.voters());
        let leader = metadata.leadership().leader.and_then(|leader| statuses.get(&leader));
        if !(metadata.is_leader() || leader.is_some_and(lacks_kubernetes))
            || !readiness.quorum().is_confirmed()
        {
            continue;
        }
        let has_quorum =
            |node| node == metadata.id() || statuses.get(&node).is_some_and(|it| it.has_quorum());
        let is_majority = voters.iter().filter(|voter| has_quorum(**voter)).count() > voters.len() / 2;
        let is_needed = metadata.local().members().is_ok_and(|all| !all.iter().all(|it| has_quorum(it.id)));
        let is_any_ready =
            readiness.reason().is_none() || statuses.values().any(|it| it.has_quorum() && it.is_ready());
        if is_majority
            && is_any_ready
            && is_needed
            && let Ok(Some(cluster)) = metadata.local().cluster()
        {
            lease.renew(cluster).await;
        }
    }
}

/// Makes the webhook's `router` respond with 503 while this node is cut off. API servers retry a review after
/// `Retry-After`, and then connect to a node that is ready.
pub(super) fn reject_reviews(router: Router, readiness: &Readiness) -> Router {
    let (rejects, retries) = (readiness.quorum().clone(), readiness.quorum().clone());
    let check = move |_: &_| rejects.is_cut_off().then_some(RejectedRequest(Problem::Unavailable, REJECTION));
    let retry = move |mut response: Response| {
        if response.status() == StatusCode::SERVICE_UNAVAILABLE && retries.is_cut_off() {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        std::future::ready(response)
    };
    let router = mark_rejected(router, Arc::new(check)).layer(map_response(retry));
    close_connections(router, readiness)
}

/// Makes `router` close each connection after a response while other nodes are preferred. A load balancer only stops sending
/// new connections to a node that is not ready.
pub(super) fn close_connections(router: Router, readiness: &Readiness) -> Router {
    let readiness = readiness.clone();
    router.layer(map_response(move |mut response: Response| {
        if readiness.prefers_other_nodes() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(response)
    }))
}
