//! An authorized request to an endpoint, and the functions that read its body.

use axum::body::Body;
use axum::extract::Query;
use futures::StreamExt as _;
use http::Uri;
use http::request::Parts;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::sync::Arc;
use trow_api_admin::endpoint::{self, Endpoint};
use trow_api_oci::Auth;
use trow_api_policy::access::Permissions;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_consensus::Metadata;

use super::error::AdminError;

/// A request to the endpoint `E`, from a caller who has the permission that `E` declares.
pub(super) struct Request<E, S: ?Sized = ()> {
    /// The state of the endpoint's scope.
    pub(super) state: Arc<S>,
    pub(super) metadata: Metadata,
    pub(super) auth: Auth,
    pub(super) permissions: Permissions,
    pub(super) head: Parts,
    /// The decoded path parameters.
    path: Vec<(String, String)>,
    /// The mutex lets handlers borrow the request across an `await`.
    body: Mutex<Body>,
    endpoint: PhantomData<fn() -> E>,
}

/// A request that has been authorized, before it is passed to its handler.
pub(super) struct Authorized {
    pub(super) auth: Auth,
    pub(super) permissions: Permissions,
    pub(super) head: Parts,
    pub(super) path: Vec<(String, String)>,
    pub(super) body: Body,
}

impl<E, S: ?Sized> Request<E, S> {
    pub(super) fn new(state: Arc<S>, request: Authorized) -> Request<E, S> {
        let Authorized { auth, permissions, head, path, body } = request;
        let metadata = auth.parts().metadata.clone();
        Request {
            state,
            metadata,
            auth,
            permissions,
            head,
            path,
            body: Mutex::new(body),
            endpoint: PhantomData,
        }
    }

    /// Returns a runner for a long change, which commits its steps on behalf of the caller.
    pub(super) fn steps(&self) -> StepRunner {
        StepRunner::for_request(&self.metadata, self.actor())
    }

    /// Returns the caller's name, for the audit log.
    pub(super) fn actor(&self) -> &str {
        self.permissions.caller().name()
    }

    /// Returns the undecoded query.
    pub(super) fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// Parses the path and query parameters.
    pub(super) fn parameters(&self) -> Result<E, AdminError>
    where
        E: DeserializeOwned,
    {
        let mut all = url::form_urlencoded::Serializer::new(self.query().to_owned());
        let uri = format!("/?{}", all.extend_pairs(&self.path).finish());
        let uri = Uri::try_from(uri).map_err(|error| AdminError::BadRequest(error.to_string()))?;
        let parsed = Query::<E>::try_from_uri(&uri);
        parsed.map(|Query(parameters)| parameters).map_err(|error| AdminError::BadRequest(error.body_text()))
    }

    /// Takes the body.
    pub(super) fn body(&self) -> Body {
        std::mem::take(&mut self.body.lock())
    }

    /// Reads and parses a JSON body of up to 64 KiB. An empty body selects all defaults.
    pub(super) async fn json<T: DeserializeOwned>(&self) -> Result<T, AdminError>
    where
        E: Endpoint<Body = endpoint::Json<T>>,
    {
        let text = text(self.body(), "the request", 64 << 10).await?;
        serde_json::from_str(if text.is_empty() { "{}" } else { &text })
            .map_err(|error| AdminError::BadRequest(format!("invalid request: {error}")))
    }
}

/// Reads a UTF-8 body of at most `limit` bytes. `what` names it in the error.
pub(super) async fn text(body: Body, what: &str, limit: usize) -> Result<String, AdminError> {
    let bad = |why: String| AdminError::BadRequest(format!("invalid request: {why}"));
    let (mut pieces, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| bad(error.to_string()))?;
        if bytes.len() + piece.len() > limit {
            return Err(AdminError::TooLarge(format!("{what} must not exceed {limit} bytes")));
        }
        bytes.extend_from_slice(&piece);
    }
    String::from_utf8(bytes).map_err(|_| bad("not valid UTF-8".to_owned()))
}

/// Parses a path segment.
pub(super) fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(segment: &str) -> Result<T, AdminError> {
    segment.parse().map_err(|error| AdminError::BadRequest(format!("{segment:?}: {error}")))
}
