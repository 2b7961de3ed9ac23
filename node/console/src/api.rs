//! In-process calls to this node's API on behalf of the current user.

use std::net::SocketAddr;

use axum::body::Body;
use axum::extract::ConnectInfo;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use serde::de::DeserializeOwned;
use tower::ServiceExt as _;
use tracing::Instrument as _;
use trow_api_admin::client::{Call, IntoCall};
use trow_api_admin::endpoint::Json;
use trow_api_admin::types::errors::{ErrorEntry, ErrorResponse};

use super::PageRequest;

/// The maximum size of an API response.
const RESPONSE_MAX: usize = 32 << 20;
/// The headers that identify the client, forwarded for the audit log.
const FORWARDED_HEADERS: [&str; 4] = ["host", "user-agent", "x-forwarded-for", "x-forwarded-proto"];

/// An error response from the API.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    /// The messages of all errors.
    pub(crate) message: String,
    /// The `errors` array of the response.
    pub(crate) errors: Vec<ErrorEntry>,
}

impl PageRequest {
    /// Calls an endpoint of the admin API as the user, and returns its response.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        call: impl IntoCall<Response = Json<T>>,
    ) -> Result<T, ApiError> {
        let call = call.into_call();
        call.decode(&self.call_raw(call.clone()).await?).map_err(|error| {
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to read the response: {error}"))
        })
    }

    /// Calls an endpoint of the admin API as the user, and returns the response body.
    pub(crate) async fn call_raw<R>(&self, call: Call<R>) -> Result<Bytes, ApiError> {
        let request = Request::builder().method(call.method).uri(call.uri).body(call.body);
        let request = request.map_err(|error| ApiError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
        Ok(self.send(request).await?.into_body())
    }

    /// Sends an API request with a full path.
    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ApiError> {
        // Use a separate span, or each call would add the caller's name to the page's log line again.
        let answer = self.console().api.clone().oneshot(self.with_user_context(request));
        let Ok(response) = answer.instrument(tracing::info_span!("api")).await;
        let (head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, RESPONSE_MAX).await.map_err(|error| {
            let why = format!("failed to read the response ({error}): narrow the request, or try again");
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why)
        })?;
        match head.status.is_success() {
            true => Ok(Response::from_parts(head, body)),
            false => Err(ApiError::read(head.status, &body)),
        }
    }

    fn with_user_context(&self, request: Request<Bytes>) -> Request<Body> {
        let (mut head, body) = request.into_parts();
        if let Some(from) = self.head().extensions.get::<ConnectInfo<SocketAddr>>() {
            head.extensions.insert(*from);
        }
        for name in FORWARDED_HEADERS {
            for value in self.head().headers.get_all(name) {
                head.headers.append(name, value.clone());
            }
        }
        // HTTP/2 carries the host in the URI.
        let host = self.head().uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
        head.headers.extend(host.map(|host| (header::HOST, host)));
        let bearer = self.session().and_then(|session| format!("Bearer {}", session.bearer()).parse().ok());
        head.headers.extend(bearer.map(|bearer: HeaderValue| (header::AUTHORIZATION, bearer)));
        head.headers.insert(header::CONTENT_LENGTH, body.len().into());
        Request::from_parts(head, Body::from(body))
    }
}

impl ApiError {
    fn new(status: StatusCode, message: String) -> ApiError {
        ApiError { status, message, errors: Vec::new() }
    }

    fn read(status: StatusCode, body: &[u8]) -> ApiError {
        let response = ErrorResponse::parse(body);
        let message = response.message("; ").unwrap_or_else(|| format!("the API returned {status}"));
        ApiError { status, message, errors: response.errors }
    }
}
