//! The router of the client listener, which serves `/v2` and the admin API.

mod api;
mod details;
mod handler;
mod ollama;
mod target;

use std::sync::Arc;

use axum::Router;

pub use api::{Api, LoopCheck, Settings};

use crate::http::middleware::CommonMiddleware;

/// Builds the router of the client listener. Requires a Tokio runtime.
pub fn router(api: Api) -> Router {
    router_with(api, Box::new(|_| Router::new()))
}

/// Like [`router`], but adds the routes that `pages` returns. `pages` receives a router for in-process calls to
/// `/v2` and the admin API. Those calls are not counted or logged separately.
pub fn router_with(api: Api, pages: Box<dyn FnOnce(Router) -> Router + '_>) -> Router {
    // Not generic, or the handlers would be compiled again in the caller's crate.
    let common = CommonMiddleware::new(&api.node, api.metrics.clone(), api.link_trace);
    let admin = api.admin.clone();
    let handler = Arc::new(handler::Handler::new(api));
    let routes = Router::new().fallback(handler::serve).with_state(handler).merge(admin);
    common.wrap(routes.clone().merge(pages(routes)))
}
