//! HTTP/1.1 to peers, on pooled connections.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::future::BoxFuture;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use trow_api_admin::text::with_causes;
use trow_raft_types::NodeId;

use super::dial::{DialError, Dialer};
use super::local::LocalNode;
use super::traffic::Kind;
use crate::identity::dns_name;

/// How many idle connections are kept to each peer, and for how long.
const IDLE_PER_PEER: usize = 32;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Client = legacy::Client<Dialer, Body>;

pub(super) fn client(local: &Arc<LocalNode>) -> Client {
    legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(IDLE_PER_PEER)
        .build(Dialer { local: Arc::clone(local), kind: Kind::Blob })
}

/// An HTTP/1.1 client for one peer.
#[derive(Clone)]
pub struct PeerHttp {
    node: NodeId,
    client: Client,
}

impl PeerHttp {
    pub(super) fn new(node: NodeId, client: Client) -> Self {
        PeerHttp { node, client }
    }

    /// Sends `request`, whose URI has only a path and a query. Waits for the response headers without a timeout.
    ///
    /// # Errors
    /// The peer is unreachable or did not respond.
    pub fn call(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>, DialError>> {
        // Boxed, so that the crates that call this do not compile hyper's client again.
        Box::pin(self.call_unboxed(request))
    }

    async fn call_unboxed(&self, mut request: Request<Body>) -> Result<Response<Body>, DialError> {
        let mut parts = request.uri().clone().into_parts();
        parts.scheme = Some(Scheme::HTTP);
        parts.authority = Authority::try_from(dns_name(self.node)).ok();
        parts.path_and_query.get_or_insert(PathAndQuery::from_static("/"));
        *request.uri_mut() = Uri::from_parts(parts).map_err(|error| self.failed(&error))?;
        let reply = self.client.request(request).await.map_err(|error| self.failed(&error))?;
        Ok(reply.map(Body::new))
    }

    fn failed(&self, error: &(dyn std::error::Error + 'static)) -> DialError {
        DialError::Request { node: self.node, why: with_causes(error) }
    }
}
