//! The web console, served under `/ui/` on the client listener.
//!
//! - A page is rendered from API responses, which it requests in process as the current user. It can therefore
//!   show and change no more than that user could through the API. Only the overview's denials are shared, among
//!   the users who may read the audit log.
//! - Pages work without JavaScript, load no external resources and use only relative links.
//! - The console does no background work.

mod access;
mod account;
mod activity;
mod api;
mod assets;
mod cache;
mod cli_login;
mod cluster;
pub mod demo_login;
mod disk;
mod editor;
mod failure;
mod form;
mod images;
mod layout;
mod links;
mod login;
mod markdown;
mod markup;
mod overview;
mod page;
mod policy;
mod replication;
mod request;
mod restriction;
mod retention;
mod routes;
mod serve;
mod sso;
mod teams;
mod vulnerabilities;

use std::sync::Arc;

use axum::Router;
use axum::routing::any;
use trow_api_oci::Auth;
use trow_auth::sso::Sso;
use trow_raft_consensus::Metadata;
use trow_raft_types::Member;

use api::ApiError;
use failure::Failure;
use page::{Page, Reply};
use request::PageRequest;
use routes::Section;

/// The node that serves the console.
pub struct Node {
    /// This node's member record.
    pub me: Member,
    /// The first of `server.hostnames`.
    pub hostname: Option<String>,
    /// Authenticates users.
    pub auth: Auth,
    /// Logs people in with the OIDC provider.
    pub sso: Sso,
    /// Whether vulnerability scanning is enabled.
    pub has_scans: bool,
    /// Enables the login link of `trow dev --demo`.
    pub demo_login: Option<demo_login::DemoLogin>,
}

/// The state shared by all console requests.
struct Console {
    node: Node,
    /// The router for `/v2` and the admin API.
    api: Router,
    large_forms: form::LargeForms,
    denials: overview::denials::Shared<policy::denied::Denials>,
}

/// Returns the console's router. `api` serves `/v2` and the admin API.
pub fn router(node: Node, api: Router) -> Router {
    let (large_forms, denials) = (form::LargeForms::default(), overview::denials::Shared::new());
    Router::new()
        .route("/", any(serve::redirect_to_ui))
        .route("/ui", any(serve::redirect_to_ui))
        .route("/ui/", any(serve::page))
        .route("/ui/{*path}", any(serve::page))
        .with_state(Arc::new(Console { node, api, large_forms, denials }))
}

impl Node {
    fn metadata(&self) -> &Metadata {
        &self.auth.parts().metadata
    }
}
