//! Connections from a recovery to other nodes, including those that the local metadata does not list.

use std::sync::Arc;

use axum::body::Body;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use trow_cluster::peers::{HelloResponse, Peers, discovery};
use trow_raft_types::{Member, NodeId};

/// The maximum response size. A response may list every image in the registry.
const RESPONSE_MAX: usize = 1 << 30;

type Find = dyn Fn(Vec<Member>) -> BoxFuture<'static, Vec<HelloResponse>> + Send + Sync;
type Call = dyn Fn(NodeId, Request<Body>) -> BoxFuture<'static, Result<Response<Body>, String>> + Send + Sync;

/// The connections to the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct RecoveryTransport {
    find: Arc<Find>,
    call: Arc<Call>,
}

impl RecoveryTransport {
    /// Creates a transport that uses the connections of `peers`.
    pub fn from_peers(peers: &Peers) -> RecoveryTransport {
        let (finder, caller) = (peers.clone(), peers.clone());
        RecoveryTransport {
            find: Arc::new(move |named| {
                let peers = finder.clone();
                Box::pin(async move { discovery::reachable(&peers, &named).await })
            }),
            call: Arc::new(move |node, request| {
                let http = caller.http(node);
                Box::pin(async move { http.call(request).await.map_err(|error| error.to_string()) })
            }),
        }
    }

    /// See [`discovery::reachable`].
    pub(super) async fn reachable(&self, named: Vec<Member>) -> Vec<HelloResponse> {
        (self.find)(named).await
    }

    /// Sends a request and parses the JSON response, without a timeout. Returns `None` if the node lacks the route.
    pub(super) async fn request_json<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: http::request::Builder,
        body: Body,
    ) -> Result<Option<T>, String> {
        let response = (self.call)(node, request.body(body).map_err(|error| error.to_string())?).await?;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), RESPONSE_MAX)
            .await
            .map_err(|error| error.to_string())?;
        match status {
            StatusCode::OK => serde_json::from_slice(&body).map(Some).map_err(|error| error.to_string()),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
        }
    }
}
