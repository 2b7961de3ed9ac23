//! Sends HTTP requests to peers, and limits the wait for a peer that has become unreachable.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use trow_api_oci::http::request_id;
use trow_raft_consensus::SinceContact;
use trow_raft_types::NodeId;

use crate::peers::Peers;
use crate::trace_context;

/// The timeout of a small request. A peer with no contact on any connection for this long is not waited for.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which a peer's liveness is checked during a longer request.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(100);

/// Sends a request to a peer over pooled mutual TLS connections. The URI has only a path and a query. An error
/// means that there was no response.
pub type Transport =
    Arc<dyn Fn(NodeId, Request<Body>) -> BoxFuture<'static, Result<Response<Body>, String>> + Send + Sync>;

/// The HTTP client for all peers. Cheap to clone.
#[derive(Clone)]
pub struct PeerClient {
    /// Sends the requests.
    pub transport: Transport,
    /// Returns the time since the last contact with a peer, or `None` if this process has had none.
    pub since_contact: SinceContact,
}

/// A peer made no progress for this long.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("no progress for {0:?}")]
pub struct NoProgress(Duration);

impl PeerClient {
    /// Creates a client that uses the connections of `peers`.
    pub fn from_peers(peers: &Peers) -> PeerClient {
        let since_contact = peers.since_contact_fn();
        let peers = peers.clone();
        let transport = move |node, request| {
            let http = peers.http(node);
            async move { http.call(request).await.map_err(|error| error.to_string()) }.boxed()
        };
        PeerClient { transport: Arc::new(transport), since_contact }
    }

    /// Sends `request` with the ID and the trace of the client request that caused it. There is no timeout.
    pub fn send(
        &self,
        node: NodeId,
        mut request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, String>> {
        if let Some(id) = request_id::current() {
            request.headers_mut().insert(request_id::HEADER, id.to_header());
            trace_context::add_to_headers(request.headers_mut());
        }
        (self.transport)(node, request)
    }

    /// Awaits `work`, which depends on `node`, for at most `limit` or [`SHORT_TIMEOUT`], whichever is longer. Gives
    /// up after the latter if the node is also unresponsive on its control connection.
    pub async fn with_timeout<T>(
        &self,
        node: NodeId,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, NoProgress> {
        let begun = Instant::now();
        let mut work = pin!(work);
        let mut step = SHORT_TIMEOUT;
        loop {
            if let Ok(done) = tokio::time::timeout(step, &mut work).await {
                return Ok(done);
            }
            if self.is_unreachable(node) || begun.elapsed() >= limit {
                return Err(NoProgress(begun.elapsed()));
            }
            step = LIVENESS_INTERVAL;
        }
    }

    /// Returns whether the peer has been out of contact for too long to wait for it.
    fn is_unreachable(&self, node: NodeId) -> bool {
        (self.since_contact)(node).is_none_or(|quiet| quiet >= SHORT_TIMEOUT)
    }
}
