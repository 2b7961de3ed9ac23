//! Warns when the scheduler has placed several Trow nodes in the same zone.

use std::time::Duration;

use tokio::time::sleep;
use trow_api_admin::zones::SharedZones;
use trow_raft_consensus::Metadata;

use super::{Kubernetes, events};

/// The interval between the leader's checks.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Emits an event whenever the set of nodes that share a zone changes, while this node is the leader.
/// Never returns.
pub async fn watch_spread(kubernetes: Kubernetes, metadata: Metadata) {
    let mut told = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let shared =
            SharedZones::from_view(&metadata.local()).ok().flatten().filter(|_| metadata.is_leader());
        if let Some(shared) = shared.as_ref().filter(|_| shared != told) {
            events::emit_warning(&kubernetes, "SharedZone", &shared.to_string()).await;
        }
        told = shared;
    }
}
