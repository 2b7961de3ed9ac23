//! The context of a request for upstream content, and the mapping of pull errors to HTTP errors.
//!
//! Missing content is 404. An unavailable upstream is 503 and never 429, because a container runtime that
//! receives 429 from a mirror retries that mirror instead of falling back to the next one.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use serde_json::json;
use trow_api_spec::{Error, Problem, UpstreamName};

use crate::auth;
use crate::http::headers;
use crate::http::metrics::HttpMetrics;
use crate::http::query::Query;
use crate::registry::blob::reply::range_not_satisfiable;
use crate::registry::metadata_reader::MetadataReader;
use crate::upstreams::{PullError, Upstreams};

/// A request for upstream content, with the context needed to serve it.
pub(crate) struct UpstreamRequest<'a> {
    pub(crate) upstreams: &'a Arc<dyn Upstreams>,
    pub(crate) reader: &'a MetadataReader,
    pub(crate) metrics: &'a HttpMetrics,
    pub(crate) name: &'a UpstreamName,
    /// The path as the client sent it, for links to the next page.
    pub(crate) path: &'a str,
    pub(crate) query: &'a Query,
    pub(crate) headers: &'a HeaderMap,
}

impl UpstreamRequest<'_> {
    /// Converts a pull error into an HTTP error. `unknown` is the error code for missing content, and `what` is the
    /// requested reference.
    pub(super) fn error(&self, error: PullError, unknown: Problem, what: &str) -> Error {
        let (name, registry) = (self.name.as_stored(), self.name.host().as_str());
        let named = json!({ "name": name, "registry": registry, "reference": what });
        let why = error.to_string();
        match error {
            PullError::NotFound | PullError::Offline => Error::new(unknown, why).detail(named),
            PullError::Denied(_) | PullError::InCooldown { .. } => {
                Error::new(Problem::Denied, why).detail(named)
            }
            PullError::LoginNeeded => auth::unauthorized(why).detail(named),
            PullError::Range { size } => range_not_satisfiable(size),
            PullError::Unavailable { retry, .. } | PullError::Egress { retry, .. } => {
                Error::new(Problem::Unavailable, why).detail(named).retry_after(retry)
            }
            PullError::Bad(_) => Error::new(Problem::BadUpstream, why).detail(named),
            PullError::Failed => Error::node_failed(),
        }
    }

    /// Converts an error like [`Self::error`], and adds the log index at which the name was looked up.
    pub(super) fn error_with_log_id(&self, error: PullError, unknown: Problem, what: &str) -> Error {
        let error = self.error(error, unknown, what);
        match self.reader.log_index() {
            Ok(index) => error.header(headers::LOG_ID, HeaderValue::from(index)),
            Err(other) => other,
        }
    }
}
