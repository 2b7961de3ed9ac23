//! Finds the ways in which this node is partly broken, and reports them as warnings in its status.
//!
//! **Invariant:** such a fault makes this node not ready only while a ready peer is less affected by it.

mod clock;
mod large_packets;
mod links;
mod outbound;

use std::time::Duration;

use trow_cache::eviction::EvictedInUse;
use trow_raft_types::clock::now;

use super::cluster::Cluster;
use clock::ClockOffsets;
pub(super) use large_packets::peer_router;
use links::Links;
pub(super) use outbound::{Outbound, lacks_kubernetes};

const POLL: Duration = Duration::from_millis(200);
/// An older status of a peer is ignored.
const STATUS_AGE: Duration = Duration::from_secs(3);

/// Returns the task that keeps this node's warnings and readiness up to date. It never completes.
pub(super) fn run(
    outbound: Outbound,
    evicted: EvictedInUse,
    cluster: &Cluster,
) -> impl Future<Output = ()> + use<> {
    let (metadata, peers) = (cluster.metadata.clone(), cluster.peers.clone());
    let (problems, readiness) = (cluster.problems.clone(), cluster.readiness.clone());
    let probes = {
        let (metadata, peers) = (metadata.clone(), peers.clone());
        async move { large_packets::watch(&metadata, &peers).await }
    };
    let checks = async move {
        let mut links = Links::default();
        loop {
            let statuses = peers.fresh_statuses(STATUS_AGE);
            let offsets = ClockOffsets::of(statuses.values(), now());
            let mut warnings = outbound.warnings(metadata.is_leader());
            warnings.extend(evicted.warning());
            warnings.extend(offsets.warning());
            warnings.extend(links.warnings(&metadata, &peers, &statuses));
            problems.set_warnings(warnings);

            let voters = metadata.voters();
            let breaks_tokens = ClockOffsets::of(voters.iter().filter_map(|it| statuses.get(it)), now())
                .breaks_tokens(voters.len());
            let clock = breaks_tokens.then_some("its clock differs from the other nodes' clocks");
            let is_isolated = links.check_isolation(&metadata, &statuses, &problems);
            readiness.set_impairment(clock.or(is_isolated.then_some("its links to other nodes are broken")));
            links.shed_leadership(&metadata, &statuses, is_isolated).await;
            tokio::time::sleep(POLL).await;
        }
    };
    async move {
        tokio::join!(probes, checks);
    }
}
