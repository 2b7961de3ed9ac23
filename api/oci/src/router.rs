//! The router of the listener for clients: `/v2`, and beside it administration.

mod api;
mod handler;
mod target;

use std::sync::Arc;

use axum::Router;

pub use api::{Api, LoopCheck, Settings};

use crate::http::middleware::Common;

/// The router of the listener for clients. Needs a Tokio runtime.
pub fn router(api: Api) -> Router {
    router_with(api, |_| Router::new())
}

/// The same with the routes of `pages`. That is given `/v2` and administration to ask within the process; such requests
/// are not counted or logged on their own.
pub fn router_with(api: Api, pages: impl FnOnce(Router) -> Router) -> Router {
    let common = Common::new(&api.node, api.metrics.clone(), api.adopt);
    let admin = api.admin.clone();
    let handler = Arc::new(handler::Handler::new(api));
    let routes = Router::new().fallback(handler::serve).with_state(handler).merge(admin);
    common.around(routes.clone().merge(pages(routes)))
}
