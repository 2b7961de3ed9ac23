//! Graceful shutdown, from the clients down.
//!
//! The node reports that it is not ready, and hands over leadership and open uploads while requests drain. It
//! serves peers until consensus has written its checkpoint. The process exits within `server.shutdown_timeout` even
//! if a step hangs, because all acknowledged data is already on disk.

use std::time::Duration;

use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use trow_auth::sso::Sso;
use trow_blobs::ClusterBlobs;
use trow_raft_consensus::Metadata;

use super::cluster::Cluster;
use super::health::Health;
use super::peer_server::PeerServer;

/// The part of `server.shutdown_timeout` reserved for the steps after client requests have drained.
const AFTER_REQUESTS: Duration = Duration::from_secs(10);
/// The part of `server.shutdown_timeout` reserved for the process to exit.
const EXIT_MARGIN: Duration = Duration::from_secs(2);
/// The time limit for handing over open uploads, which happens once while clients are served and once after.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns how long in-flight requests may continue if the node must stop within `stop_within`.
pub(super) fn drain_timeout(stop_within: Duration) -> Duration {
    stop_within.saturating_sub(AFTER_REQUESTS)
}

/// The components of a running node that must be stopped.
pub(super) struct Running {
    pub health: Health,
    /// Closes the client and webhook listeners, and stops their file watchers.
    pub closing: CancellationToken,
    pub listeners: JoinHandle<anyhow::Result<()>>,
    pub uploads: ClusterBlobs,
    pub sso: Sso,
    pub tasks: JoinSet<()>,
    pub cluster: Cluster,
    pub peer_server: PeerServer,
}

impl Running {
    pub(super) async fn stop(mut self, within: Duration) {
        tracing::info!("stopping");
        self.health.readiness.stop();
        let watchdog = tokio::spawn(exit_after(within.saturating_sub(EXIT_MARGIN)));
        self.closing.cancel();
        // The rest of the time for requests is left for the leadership transfer.
        let rechecks = self.sso.finish_rechecks(drain_timeout(within) / 4 * 3);
        hand_over(self.listeners, rechecks, &self.cluster.metadata, &self.uploads).await;
        self.tasks.shutdown().await;
        self.cluster.metadata.shutdown().await;
        self.cluster.audit.close().await;
        self.peer_server.stop().await;
        self.cluster.peers.close();
        watchdog.abort();
        tracing::info!("stopped");
    }
}

/// Hands over leadership and uploads to other nodes while client requests drain. Leadership waits for `rechecks`,
/// so that the next leader does not redeem the same refresh tokens.
async fn hand_over(
    mut listeners: JoinHandle<anyhow::Result<()>>,
    rechecks: impl Future<Output = ()>,
    metadata: &Metadata,
    uploads: &ClusterBlobs,
) {
    let finished = until_closed(&mut listeners);
    let resign = async {
        rechecks.await;
        metadata.transfer_leadership().await
    };
    let (resigned, (), ()) = tokio::join!(resign, uploads.hand_off_uploads(HANDOVER_TIMEOUT), finished);
    // Uploads may have started in the meantime, and this node may have been re-elected. If the first leadership
    // transfer failed, a second would too.
    let again = async {
        if resigned {
            metadata.transfer_leadership().await;
        }
    };
    tokio::join!(again, uploads.hand_off_uploads(HANDOVER_TIMEOUT));
}

/// Waits until the listeners have finished their open requests, which they may have done already.
pub(super) async fn until_closed(listeners: &mut JoinHandle<anyhow::Result<()>>) {
    if !listeners.is_finished() {
        let _ = listeners.await;
    }
}

async fn exit_after(limit: Duration) {
    tokio::time::sleep(limit).await;
    tracing::warn!(seconds = limit.as_secs(), "shutdown timed out, exiting without a checkpoint");
    trow_telemetry::logging::finish();
    std::process::exit(0);
}

#[cfg(test)]
mod tests {
    use super::*;
    use trow_listener::Limits;

    #[test]
    fn the_parts_of_a_stop_add_up_to_no_more_than_it_may_take() {
        for (within, requests) in [(15, 5), (30, 20), (600, 590)] {
            let (within, requests) = (Duration::from_secs(within), Duration::from_secs(requests));
            assert_eq!(drain_timeout(within), requests);
            // The listener closes, uploads are handed on once more, and consensus has a few seconds for its checkpoint.
            let checkpoint = Duration::from_secs(4);
            assert!(
                Limits::default().shutdown_delay + requests + HANDOVER_TIMEOUT + checkpoint + EXIT_MARGIN
                    <= within
            );
        }
    }
}
