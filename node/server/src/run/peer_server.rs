//! The peer listener, which serves consensus, blob and control requests from other nodes.
//!
//! It starts after the Raft log, the metadata store and the blob store are open, so that it can serve
//! any request.

use axum::Router;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trow_blobs::{removal, scrub};
use trow_cluster::peers::listener::{self, PeerRoutes};
use trow_cluster::peers::poll;
use trow_kubernetes::Kubernetes;

use super::cluster::Cluster;
use super::content::Content;
use super::{namespace_labels, self_check};

/// The running peer listener.
pub(super) struct PeerServer {
    task: JoinHandle<()>,
    closing: CancellationToken,
}

/// Starts serving the other nodes.
pub(super) fn start(
    listener: TcpListener,
    cluster: &Cluster,
    content: &Content,
    kubernetes: Option<&Kubernetes>,
) -> PeerServer {
    let Cluster { peers, metadata, audit, .. } = cluster;
    poll::start(peers, metadata, content.status.clone());
    let routers = [
        content.blobs.peer_router(),
        content.cache.peer_router(),
        content.in_use.peer_router(),
        content.cooldowns.peer_router(),
        content.release_dates.peer_router(),
        content.release_jobs.peer_router(),
        scrub::peers::router(content.scrub.clone()),
        content.survivors.peer_router(),
        content.stats.peer_router(),
        removal::peers::router(content.removal.clone()),
        audit.clone().peer_router(),
        namespace_labels::peer_router(kubernetes),
        self_check::peer_router(),
    ];
    let routes = PeerRoutes::new(metadata, routers.into_iter().fold(Router::new(), Router::merge));
    let closing = CancellationToken::new();
    let task = tokio::spawn(listener::serve(listener, peers.clone(), routes, closing.clone()));
    PeerServer { task, closing }
}

impl PeerServer {
    /// Stops accepting requests, and waits for those in flight.
    pub(super) async fn stop(self) {
        self.closing.cancel();
        let _ = self.task.await;
    }
}
