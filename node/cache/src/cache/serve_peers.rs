//! The cache's endpoints for other nodes.
//!
//! Only peers can call them, and their requests are never forwarded to another fetcher. The calling node has
//! authorized its client. So private content is sent only to nodes that know that it is private.

pub mod blobs;
pub mod manifests;

use axum::extract::DefaultBodyLimit;
use axum::{Router, middleware};
use trow_blobs::peers::wire;
use trow_cluster::call::require_peer;

/// Adds the middleware for the HTTP/1.1 side of the peer listener to `routes`.
pub fn router(routes: Router) -> Router {
    routes.layer(DefaultBodyLimit::max(wire::REQUEST_MAX)).layer(middleware::from_fn(require_peer))
}
