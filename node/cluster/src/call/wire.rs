//! The HTTP form of a call. It is not generic, so that it is compiled once.

use std::fmt::Display;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{Method, Request, StatusCode};
use tokio::time::timeout;
use trow_raft_types::NodeId;

use super::{CallError, PeerCall};
use crate::client::PeerClient;

/// The JSON of a request without fields, which is sent without a body.
const UNIT: &str = "null";

/// The constants of a [`PeerCall`].
pub(super) struct Endpoint {
    pub(super) method: Method,
    pub(super) path: &'static str,
    timeout: Duration,
    response_max: usize,
}

impl Endpoint {
    pub(super) fn of<C: PeerCall>() -> Endpoint {
        Endpoint { method: C::METHOD, path: C::PATH, timeout: C::TIMEOUT, response_max: C::RESPONSE_MAX }
    }

    fn encode(&self, json: String) -> Result<Request<Body>, http::Error> {
        let request = Request::builder().method(&self.method);
        match self.path.split_once('{') {
            Some((prefix, _)) => request.uri(format!("{prefix}{json}")).body(Body::empty()),
            None if json == UNIT => request.uri(self.path).body(Body::empty()),
            None => request.uri(self.path).header(CONTENT_TYPE, "application/json").body(json.into()),
        }
    }
}

/// Returns the JSON of a request for `path`, which matched the route `pattern`.
pub(super) fn decode(pattern: &str, path: &str, body: Bytes) -> Bytes {
    match pattern.split_once('{') {
        Some((prefix, _)) => path.strip_prefix(prefix).unwrap_or_default().to_owned().into(),
        None if body.is_empty() => UNIT.into(),
        None => body,
    }
}

/// Sends a request to `node`, and returns the body of a successful response.
pub(super) fn exchange(
    client: &PeerClient,
    node: NodeId,
    endpoint: Endpoint,
    json: String,
) -> BoxFuture<'_, Result<Bytes, CallError>> {
    Box::pin(async move {
        let request = endpoint.encode(json).map_err(|error| CallError::Failed(error.to_string()))?;
        let exchange = async {
            let (head, body) = client.send(node, request).await.map_err(CallError::Unreachable)?.into_parts();
            let body = to_bytes(body, endpoint.response_max).await.map_err(invalid_response)?;
            match head.status {
                StatusCode::OK => Ok(body),
                StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Err(CallError::Unsupported),
                StatusCode::INTERNAL_SERVER_ERROR => {
                    Err(CallError::Failed(String::from_utf8_lossy(&body).into()))
                }
                status => Err(invalid_response(status)),
            }
        };
        match timeout(endpoint.timeout, client.with_timeout(node, endpoint.timeout, exchange)).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err(CallError::Unreachable("timed out".to_owned())),
        }
    })
}

pub(super) fn invalid_response(why: impl Display) -> CallError {
    CallError::Unreachable(format!("invalid response: {why}"))
}
