//! The console: pages for browsers, below `/ui/` on the client listener.
//!
//! - A page is a function of documents of the API, which it asks for within the process in the name of its visitor. So it
//!   can show and change no more than the visitor could by a script.
//! - Pages work without a script, load nothing from elsewhere, and link only by relative paths.
//! - Nothing is done while nobody looks.

mod activity;
mod api;
mod assets;
mod cache;
mod cluster;
mod disk;
mod failure;
mod form;
mod images;
mod links;
mod login;
mod markup;
mod page;
mod policy;
mod routes;
mod serve;
mod shell;
mod visit;
mod you;

use std::sync::Arc;

use axum::Router;
use axum::routing::any;
use trow_api_oci::Auth;
use trow_raft_consensus::Metadata;
use trow_raft_types::Member;

use api::ApiError;
use failure::Failure;
use links::route;
use page::{Page, Reply};
use routes::Section;
use visit::Visit;

/// What the console knows of the node that serves it.
pub struct Node {
    /// The node itself.
    pub me: Member,
    /// The first of `server.hostnames`.
    pub hostname: Option<String>,
    /// Tells who a visitor is.
    pub auth: Auth,
}

/// What all visits share.
struct Console {
    node: Node,
    /// `/v2` and administration.
    api: Router,
    large_forms: form::LargeForms,
}

/// The routes of the console. `api` answers `/v2` and administration.
pub fn router(node: Node, api: Router) -> Router {
    Router::new()
        .route("/", any(serve::entrance))
        .route("/ui", any(serve::entrance))
        .route("/ui/", any(serve::page))
        .route("/ui/{*path}", any(serve::page))
        .with_state(Arc::new(Console { node, api, large_forms: form::LargeForms::default() }))
}

impl Node {
    fn metadata(&self) -> &Metadata {
        &self.auth.parts().metadata
    }
}
