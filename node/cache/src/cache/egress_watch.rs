//! Finds out whether an upstream fails only on this node, and when that ends. See [`Egress`](crate::upstream::Egress).

use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::time::sleep;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::{ReachedRequest, ReachedResponse};

use super::fetcher_ring::FetcherRing;
use crate::upstream::{Failing, Registries};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between queries to the other nodes, while a registry fails.
const COMPARE_INTERVAL: Duration = Duration::from_millis(750);
/// The interval between probes of an unreachable registry.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The background task that checks this node's upstream failures.
#[derive(Clone)]
pub struct EgressWatch {
    pub(super) registries: Registries,
    pub(super) ring: FetcherRing,
    pub(super) peers: PeerBlobs,
}

impl EgressWatch {
    /// Runs the checks. Sends nothing while no upstream request has failed. Never returns.
    pub async fn run(self) {
        let compare = async {
            loop {
                sleep(if self.compare_with_peers().await { COMPARE_INTERVAL } else { POLL_INTERVAL }).await;
            }
        };
        let probe = async {
            loop {
                sleep(if self.registries.probe_unreachable().await > 0 {
                    PROBE_INTERVAL
                } else {
                    POLL_INTERVAL
                })
                .await;
            }
        };
        let check_logins = async {
            loop {
                self.registries.check_denied_logins().await;
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::join!(compare, probe, check_logins);
    }

    /// Marks each failure as local if another node has had a response since it began. Returns whether there is any.
    pub(super) async fn compare_with_peers(&self) -> bool {
        let egress = self.registries.egress();
        let failing = egress.failing();
        if failing.is_empty() {
            return false;
        }
        let request = ReachedRequest { hosts: failing.iter().map(|it| it.host.to_string()).collect() };
        let asked_at = Instant::now();
        let responses =
            join_all(self.ring.others().into_iter().map(|node| self.peers.reached(node, &request))).await;
        for (at, Failing { host, since, blobs }) in failing.iter().enumerate() {
            let has_succeeded = |peer: &ReachedResponse| {
                let ago = peer.ago_ms.get(at).copied().flatten().map(Duration::from_millis);
                ago.is_some_and(|ago| ago <= asked_at - *since)
                    && blobs.as_ref().is_none_or(|blobs| blobs.iter().any(|it| peer.downloaded.contains(it)))
            };
            egress.set_local(host, *since, responses.iter().flatten().any(has_succeeded));
        }
        true
    }
}
