//! Serves calls on the peer listener.
//!
//! The listener attaches the peer's ID to each request, and requests without one are rejected.

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{StatusCode, Uri};
use trow_api_oci::http::request_id::{self, RequestId};
use trow_raft_consensus::PeerId;

use super::PeerCall;
use super::wire::{self, Endpoint};

type Serve = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Response> + Send + Sync>;

/// Returns the route of `C`, to merge into the peer listener's router. Only peers can use it.
pub fn route<C: PeerCall>(handler: C::Handler) -> Router {
    let serve = move |json: Bytes| -> BoxFuture<'static, Response> {
        let handler = handler.clone();
        Box::pin(async move {
            let Ok(request) = serde_json::from_slice::<C>(&json) else {
                return StatusCode::BAD_REQUEST.into_response();
            };
            match request.handle(&handler).await {
                Ok(response) => Json(response).into_response(),
                Err(why) => (StatusCode::INTERNAL_SERVER_ERROR, why).into_response(),
            }
        })
    };
    router(Endpoint::of::<C>(), Arc::new(serve))
}

// Not generic, so that axum's machinery is compiled once and not for each call.
fn router(Endpoint { method, path, .. }: Endpoint, serve: Serve) -> Router {
    let method = MethodFilter::try_from(method).expect("calls use standard methods");
    let handler = move |uri: Uri, body: Bytes| serve(wire::decode(path, uri.path(), body));
    Router::new().route(path, on(method, handler)).route_layer(middleware::from_fn(require_peer))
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
