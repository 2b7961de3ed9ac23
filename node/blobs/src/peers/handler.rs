//! Helpers shared by the handlers of peer requests.
//!
//! Only peers are served. The listener attaches the peer's ID to each request, and requests without one are
//! rejected.

use axum::Json;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use trow_api_oci::http::request_id::{self, RequestId};
use trow_raft_consensus::PeerId;
use trow_raft_types::RepoName;

use super::wire::{self, Fault};

/// The result of a handler: a JSON response or a fault.
pub type JsonReply<T> = Result<Json<T>, FaultResponse>;

/// A fault as an HTTP response to a peer.
pub struct FaultResponse(pub Fault);

impl From<Fault> for FaultResponse {
    fn from(fault: Fault) -> FaultResponse {
        FaultResponse(fault)
    }
}

impl IntoResponse for FaultResponse {
    fn into_response(self) -> Response {
        (self.0.status(), Json(self.0)).into_response()
    }
}

/// Middleware that rejects requests that are not from a peer. It runs the handler under the originating
/// client's request ID, so that both nodes log the same ID.
pub async fn require_peer(request: Request, next: Next) -> Response {
    if request.extensions().get::<PeerId>().is_none() {
        return StatusCode::FORBIDDEN.into_response();
    }
    // The listener has already opened the span.
    match request.headers().contains_key(request_id::HEADER) {
        true => RequestId::accept(request.headers()).scope(next.run(request)).await,
        false => next.run(request).await,
    }
}

/// Parses the repository header of a request.
pub fn repo_from_headers(headers: &HeaderMap) -> Result<RepoName, Fault> {
    let text = headers.get(wire::REPO).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).ok_or(Fault::Unknown)
}
