//! A console request: its user, path and fields.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use http::Method;
use http::request::Parts;
use serde::de::DeserializeOwned;
use trow_api_admin::types::target::Target;
use trow_api_oci::audit::RequestTarget;
use trow_api_oci::auth::{Client, Session};
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_api_spec::Error;
use trow_api_spec::text::decode;
use trow_raft_types::ClusterId;

use super::form::Fields;
use super::links::BASE;
use super::{Console, Failure, login};

/// A request whose form has not been read yet.
pub(crate) struct RequestHead {
    pub(crate) console: Arc<Console>,
    pub(crate) head: Parts,
    pub(crate) session: Option<Session>,
    pub(crate) path: String,
    pub(crate) permissions: Permissions,
    client: Client,
    cluster: Option<ClusterId>,
    query: Fields,
}

/// A request for a page. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PageRequest(Arc<(RequestHead, Fields)>);

impl RequestHead {
    /// Authenticates by cookie only. A browser may hold a password for `/v2`, and sends it with requests from any
    /// site.
    pub(crate) fn new(console: Arc<Console>, mut head: Parts) -> Result<RequestHead, Error> {
        let (auth, cluster) = (&console.node.auth, console.node.metadata().local().cluster()?);
        let tokens = cluster.map(|cluster| login::tokens(&head, cluster)).unwrap_or_default();
        let ((permissions, session), client) = (auth.session(&tokens)?, auth.client(&head));
        // An undecodable path matches no page.
        let path = head.uri.path().strip_prefix(BASE).and_then(decode).unwrap_or("?".into()).into_owned();
        let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
        if let Some(Target { repo, reference }) =
            path.strip_prefix("images/").and_then(|name| name.parse().ok())
        {
            head.extensions.insert(RequestTarget::new(&repo, reference.as_ref()));
        }
        Ok(RequestHead { console, head, session, path, permissions, client, cluster, query })
    }

    pub(crate) fn with(self, form: Fields) -> PageRequest {
        PageRequest(Arc::new((self, form)))
    }
}

impl PageRequest {
    pub(crate) fn permissions(&self) -> &Permissions {
        &self.0.0.permissions
    }

    pub(crate) fn may_cluster(&self, right: ClusterPermission) -> bool {
        self.permissions().decide_cluster(right).is_some()
    }

    pub(crate) fn require(&self, right: ClusterPermission) -> Result<(), Failure> {
        if self.may_cluster(right) { Ok(()) } else { Err(Failure::MissingPermission(right)) }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.session().is_some()
    }

    pub(crate) fn session(&self) -> Option<&Session> {
        self.0.0.session.as_ref()
    }

    pub(crate) fn is_post(&self) -> bool {
        self.head().method == Method::POST
    }

    /// Returns whether this is the script polling to refresh an open page.
    pub(crate) fn is_poll(&self) -> bool {
        self.head().headers.contains_key("trow-poll")
    }

    /// Returns whether this is the poll, once a minute, that also refreshes the parts that are slow to render.
    pub(crate) fn is_whole_poll(&self) -> bool {
        self.head().headers.get("trow-poll").is_some_and(|value| value == "whole")
    }

    /// Returns the decoded path under `/ui/`.
    pub(crate) fn path(&self) -> &str {
        &self.0.0.path
    }

    /// Returns a form field, or otherwise a query parameter. Returns `None` if it is empty.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.form_fields().get(name).or_else(|| self.query_fields().get(name))
    }

    /// Parses a form field or query parameter.
    pub(crate) fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Failure> {
        let parsed = self.field(name).map(|text| text.trim().parse()).transpose();
        parsed.map_err(|why| Failure::bad_request(format!("`{name}` is invalid: {why}")))
    }

    /// Parses a field that names a variant of one of the admin API's enums.
    pub(crate) fn choice<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Failure> {
        let parsed = self.field(name).map(|text| serde_json::from_value(text.into())).transpose();
        parsed.map_err(|why| Failure::bad_request(format!("`{name}` is invalid: {why}")))
    }

    pub(crate) fn query_fields(&self) -> &Fields {
        &self.0.0.query
    }

    pub(crate) fn form_fields(&self) -> &Fields {
        &self.0.1
    }

    /// Returns the registry host for image references.
    pub(crate) fn host(&self) -> &str {
        let node = &self.console().node;
        node.hostname.as_deref().or(self.client().host()).unwrap_or(&node.me.client)
    }

    /// Returns whether the registry host is known to use plain HTTP, because the browser reached it that way
    /// without a proxy.
    pub(crate) fn is_plain_http(&self) -> bool {
        let is_proxied = ["x-forwarded-for", "x-forwarded-proto"]
            .iter()
            .any(|name| self.head().headers.contains_key(*name));
        !is_proxied && !self.client().is_https() && self.client().host() == Some(self.host())
    }

    /// Returns the cluster ID, or `None` until this node has joined one.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.0.0.cluster
    }

    pub(crate) fn client(&self) -> &Client {
        &self.0.0.client
    }

    pub(crate) fn head(&self) -> &Parts {
        &self.0.0.head
    }

    pub(crate) fn console(&self) -> &Console {
        &self.0.0.console
    }
}
