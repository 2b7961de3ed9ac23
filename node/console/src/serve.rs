//! Console request handling: authentication, form parsing, rendering and response headers.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, Method, StatusCode, header};
use tower::ServiceExt as _;
use trow_api_policy::access::ClusterPermission;

use super::form::{self, Fields};
use super::links::BASE;
use super::page::see_other;
use super::request::RequestHead;
use super::{Console, Failure, Reply, assets, layout, routes};

/// Handles `/` and `/ui`, which redirect browsers to the home page.
pub(crate) async fn redirect_to_ui(State(console): State<Arc<Console>>, request: Request) -> Response {
    let accepts = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_meant = request.uri().path() != "/" || accepts.is_some_and(|accept| accept.contains("text/html"));
    if is_meant && matches!(*request.method(), Method::GET | Method::HEAD) {
        return see_other("./ui/");
    }
    forward_to_api(&console, request).await
}

/// Handles all paths under `/ui/`.
pub(crate) async fn page(State(console): State<Arc<Console>>, request: Request) -> Response {
    let path = request.uri().path().strip_prefix(BASE).unwrap_or_default();
    // One of `prefixes` may be named `ui`. Its clients request `/ui/v2/`.
    if routes::Section::of(path).is_none() && path.split('/').any(|segment| segment == "v2") {
        return forward_to_api(&console, request).await;
    }
    let mut response = match *request.method() {
        Method::GET | Method::HEAD if path == "icon.svg" => {
            let headers = [(header::CONTENT_TYPE, "image/svg+xml"), (header::CACHE_CONTROL, "max-age=86400")];
            (headers, assets::ICON).into_response()
        }
        Method::GET | Method::HEAD | Method::POST => Box::pin(visit(console, request)).await,
        _ => (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD, POST")]).into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    // Responses other than pages may contain user-supplied content.
    headers
        .entry(header::CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static("default-src 'none'; sandbox"));
    response
}

async fn forward_to_api(console: &Console, request: Request) -> Response {
    let Ok(response) = console.api.clone().oneshot(request).await;
    response
}

async fn visit(console: Arc<Console>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let arrival = match RequestHead::new(console, head) {
        Ok(arrival) => arrival,
        Err(error) => return error.into_response(),
    };
    let (visit, refused) = match read_form(&arrival, body).await {
        Ok(form) => (arrival.with(form), None),
        Err(failure) => (arrival.with(Fields::default()), Some(failure)),
    };
    let reply = match refused {
        Some(failure) => Err(failure),
        None => routes::dispatch(&visit).await,
    };
    match reply
        .inspect_err(|failure| failure.record(&visit))
        .unwrap_or_else(|failure| failure.page(&visit).into())
    {
        Reply::Page(page) => layout::render(&visit, page).await,
        Reply::SeeOther(link) => see_other(&link),
        Reply::Raw(response) => response,
    }
}

async fn read_form(arrival: &RequestHead, body: Body) -> Result<Fields, Failure> {
    if arrival.head.method != Method::POST {
        return Ok(Fields::default());
    }
    form::check_site(&arrival.head)?;
    let may_try_policies =
        arrival.session.is_some() && arrival.permissions.decide_cluster(ClusterPermission::View).is_some();
    let room = may_try_policies.then_some(&arrival.console.large_forms);
    match Fields::read(body, room).await {
        // This may be a policy from a user whose session has expired.
        Err(Failure::Other(StatusCode::PAYLOAD_TOO_LARGE, _))
            if arrival.session.is_none() && arrival.path != "login" =>
        {
            Err(Failure::LoginRequired)
        }
        read => read,
    }
}
