//! What all answers to peers have in common.
//!
//! Only peers are answered. The listener notes on each request which peer sent it, and a request without that
//! note is refused.

use axum::Json;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use trow_api_oci::http::request_id::{self, RequestId};
use trow_raft_consensus::PeerId;
use trow_raft_types::RepoName;

use super::wire::{self, Fault};

/// What a handler answers: JSON, or the fault.
pub(crate) type JsonReply<T> = Result<Json<T>, Refused>;

/// A fault as the answer to a peer.
pub(crate) struct Refused(pub(crate) Fault);

impl From<Fault> for Refused {
    fn from(fault: Fault) -> Refused {
        Refused(fault)
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.0.status(), Json(self.0)).into_response()
    }
}

/// Refuses whoever is no peer. The rest is done under the id of the client's request that the peer works for,
/// so that both nodes log the same id.
pub(crate) async fn only_peers(request: Request, next: Next) -> Response {
    if request.extensions().get::<PeerId>().is_none() {
        return StatusCode::FORBIDDEN.into_response();
    }
    // The listener opened its span.
    match request.headers().contains_key(request_id::HEADER) {
        true => RequestId::accept(request.headers()).scope(next.run(request)).await,
        false => next.run(request).await,
    }
}

/// The repository that a request names.
pub(crate) fn repo_of(headers: &HeaderMap) -> Result<RepoName, Fault> {
    let text = headers.get(wire::REPO).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).ok_or(Fault::Unknown)
}
