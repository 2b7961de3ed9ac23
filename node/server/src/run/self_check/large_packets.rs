//! Detects links to peers that pass only small packets, as with a wrong MTU. Heartbeats and statuses still arrive on
//! such a link, but no blob does.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use futures::future::join_all;
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use trow_cluster::call::{self, PeerCall, PeerCalls};
use trow_cluster::client::PeerClient;
use trow_cluster::peers::Peers;
use trow_raft_consensus::Metadata;
use trow_raft_types::NodeId;

/// The size of a probe and of its response, in bytes. It exceeds a jumbo frame.
const SIZE: usize = 10 << 10;
/// The time between probes.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time from startup to the first probes.
const FIRST_DELAY: Duration = Duration::from_secs(2);
/// The pause before a probe that timed out is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The number of consecutive timeouts after which a link counts as broken.
const TIMEOUTS_UNTIL_BROKEN: u32 = 2;
/// A timeout counts only if the peer has sent a status within this time.
const STATUS_AGE: Duration = Duration::from_millis(1500);

/// Returns the route that responds to other nodes' probes.
pub(in crate::run) fn peer_router() -> Router {
    call::route::<Echo>(())
}

/// Probes the links to all responsive peers, and records the results in `peers`. Never returns.
pub(super) async fn watch(metadata: &Metadata, peers: &Peers) {
    let calls = PeerCalls::new(metadata.clone(), PeerClient::from_peers(peers));
    let (mut timeouts, mut next_round) = (BTreeMap::<NodeId, u32>::new(), Instant::now() + FIRST_DELAY);
    loop {
        sleep(RETRY_DELAY).await;
        let is_due = Instant::now() >= next_round;
        if is_due {
            next_round = Instant::now() + INTERVAL;
        }
        let nodes =
            peers.fresh_statuses(STATUS_AGE).into_keys().filter(|it| is_due || timeouts.contains_key(it));
        let results = join_all(nodes.map(async |node| (node, times_out(&calls, node).await))).await;
        for (node, timed_out) in results {
            if !timed_out {
                timeouts.remove(&node);
            } else if peers.fresh_statuses(STATUS_AGE).contains_key(&node) {
                *timeouts.entry(node).or_default() += 1;
            }
            peers.set_drops_large_packets(
                node,
                timeouts.get(&node).is_some_and(|it| *it >= TIMEOUTS_UNTIL_BROKEN),
            );
        }
    }
}

async fn times_out(calls: &PeerCalls, node: NodeId) -> bool {
    let began = Instant::now();
    calls.call(node, Echo("x".repeat(SIZE)), &()).await.is_err() && began.elapsed() >= Echo::TIMEOUT
}

#[derive(Clone, Serialize, Deserialize)]
struct Echo(String);

impl PeerCall for Echo {
    type Response = String;
    type Handler = ();

    const METHOD: Method = Method::POST;
    const PATH: &str = "/echo";
    const TIMEOUT: Duration = Duration::from_secs(3);

    async fn handle(self, (): &()) -> Result<String, String> {
        Ok(self.0)
    }
}
