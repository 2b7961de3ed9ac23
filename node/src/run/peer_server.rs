//! The peer port: consensus, blobs and control requests of the other nodes.
//!
//! It opens after the log, the state and the store, so that a peer finds what it asks about.

use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::cluster::Cluster;
use super::content::Content;
use crate::blobs::removal;
use crate::cluster::peers::listener::{self, PeerRoutes};
use crate::cluster::peers::poll;
use crate::scrub;

/// The peer port while it is served.
pub(super) struct PeerServer {
    task: JoinHandle<()>,
    closing: CancellationToken,
}

/// Starts to answer the other nodes.
pub(super) fn start(listener: TcpListener, cluster: &Cluster, content: &Content) -> PeerServer {
    let Cluster { peers, metadata, audit, .. } = cluster;
    poll::start(peers, metadata, content.status.clone());
    let raft = tonic::service::Routes::new(metadata.service());
    let blobs = content.blobs.peer_router().merge(content.cache.peer_router());
    let blobs =
        blobs.merge(scrub::peers::router(content.scrub.clone())).merge(content.survivors.peer_router());
    let blobs =
        blobs.merge(content.observer.peer_router()).merge(removal::peers::router(content.removal.clone()));
    let routes = PeerRoutes {
        raft,
        direct: Some(metadata.direct_service()),
        blobs: blobs.merge(audit.clone().peer_router()),
    };
    let closing = CancellationToken::new();
    let task = tokio::spawn(listener::serve(listener, peers.clone(), routes, closing.clone()));
    PeerServer { task, closing }
}

impl PeerServer {
    /// Takes no more requests, and waits for those under way.
    pub(super) async fn stop(self) {
        self.closing.cancel();
        let _ = self.task.await;
    }
}
