//! Warns when the scheduler has put nodes together that should fail apart.

use std::time::Duration;

use tokio::time::sleep;
use trow_api_admin::zones::SharedZones;
use trow_raft_consensus::Metadata;

use super::{Kubernetes, events, leads};

/// How often the leader looks.
const LOOK: Duration = Duration::from_secs(10);

/// Writes an event whenever other nodes share a zone than before, while this node leads. Never returns.
pub async fn watch_spread(kubernetes: Kubernetes, metadata: Metadata) {
    let mut told = None;
    loop {
        sleep(LOOK).await;
        let shared = SharedZones::in_state(&metadata.local()).ok().flatten().filter(|_| leads(&metadata));
        if let Some(shared) = shared.as_ref().filter(|_| shared != told) {
            events::warn(&kubernetes, "SharedZone", &shared.to_string()).await;
        }
        told = shared;
    }
}
