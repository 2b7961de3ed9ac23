//! Middleware for all endpoints.
//!
//! Every response, including errors, has `Trow-Node`, `X-Request-Id` and `nosniff`, and is counted and logged.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::HttpBody as _;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use tower::util::MapRequestLayer;
use tracing::{Instrument, Span};
use trow_api_spec::{Error, Problem};

use crate::http::access_log::{AccessLine, LoggedBody, printable};
use crate::http::headers::ACCEL_BUFFERING;
use crate::http::metrics::HttpMetrics;
use crate::http::request_id::{self, RequestId};

/// The header with the name of the responding node.
pub const NODE: HeaderName = HeaderName::from_static("trow-node");

/// The middleware that adds common headers, metrics and logging to a listener's requests.
pub struct CommonMiddleware {
    node: HeaderValue,
    metrics: HttpMetrics,
    link_trace: fn(&Span, &HeaderMap),
}

impl CommonMiddleware {
    /// Creates the middleware. `node` is this node's name. `adopt` links a request's span to the trace in its
    /// headers.
    pub fn new(node: &str, metrics: HttpMetrics, adopt: fn(&Span, &HeaderMap)) -> CommonMiddleware {
        let node = HeaderValue::from_str(node).unwrap_or(HeaderValue::from_static("unnamed"));
        CommonMiddleware { node, metrics, link_trace: adopt }
    }

    /// Applies the middleware to all routes of `router`.
    pub fn wrap(self, router: Router) -> Router {
        router.layer(middleware::from_fn_with_state(Arc::new(self), observe))
    }
}

/// Marks a request that the listener could not parse. The request fails with this error regardless of its path.
#[derive(Clone, Copy, Debug)]
pub struct RejectedRequest(pub Problem, pub &'static str);

/// Returns the reason to reject a request, if there is one.
pub type RejectionCheck = Arc<dyn Fn(&Request) -> Option<RejectedRequest> + Send + Sync>;

/// Marks the requests to `router` that `check` rejects.
pub fn mark_rejected(router: Router, check: RejectionCheck) -> Router {
    router.layer(MapRequestLayer::new(move |mut request: Request| {
        if let Some(rejected) = check(&request) {
            request.extensions_mut().insert(rejected);
        }
        request
    }))
}

/// Responds to a [`RejectedRequest`] with its error, and passes all other requests on.
pub async fn reject_marked(request: Request, next: Next) -> Response {
    match request.extensions().get::<RejectedRequest>() {
        Some(RejectedRequest(problem, message)) => Error::new(*problem, *message).into_response(),
        None => next.run(request).await,
    }
}

/// A response extension with the endpoint's metrics label.
#[derive(Clone, Copy)]
pub struct RouteLabel(pub &'static str);

async fn observe(State(common): State<Arc<CommonMiddleware>>, request: Request, next: Next) -> Response {
    let began = Instant::now();
    let id = RequestId::accept(request.headers());
    let method = request.method().clone();
    let other_label = match request.uri().path() {
        path if path.starts_with("/-/") => "admin",
        path if path.starts_with("/ui/") => "console",
        _ => "other",
    };
    let (caller, registry) = (tracing::field::Empty, tracing::field::Empty);
    let path_shown = printable(request.uri().path());
    let span =
        tracing::info_span!("request", request_id = %id, %method, path = &*path_shown, registry, caller);
    (common.link_trace)(&span, request.headers());
    let under = span.clone();
    let work = async {
        let mut response = id.clone().scope(reject_marked(request, next)).await;
        let took = began.elapsed();
        let status = response.status();
        let label = match response.extensions().get::<RouteLabel>() {
            Some(RouteLabel(label)) => label,
            None => other_label,
        };
        common.metrics.observe(label, &method, status.as_u16(), took);
        let is_streamed = response.body().size_hint().exact().is_none();
        let headers = response.headers_mut();
        if is_streamed {
            headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
        }
        headers.insert(NODE, common.node.clone());
        headers.insert(request_id::HEADER, id.to_header());
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        let length =
            headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let (status, has_body) = (status.as_u16(), method != Method::HEAD);
        let line = AccessLine { span: under, started: began, status, has_body, length };
        response.map(|body| LoggedBody::wrap(body, line))
    };
    work.instrument(span).await
}
