//! Helpers shared by the handlers of peer requests.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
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

/// Parses the repository header of a request.
pub fn repo_from_headers(headers: &HeaderMap) -> Result<RepoName, Fault> {
    let text = headers.get(wire::REPO).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).ok_or(Fault::Unknown)
}
