//! Builds blob responses, for both pushed and upstream blobs.

use std::io;
use std::ops::Range;

use axum::body::Body;
use axum::response::Response;
use futures::StreamExt;
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, IF_RANGE, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde_json::json;
use trow_api_spec::{Error, Problem};
use trow_raft_types::Digest;

use crate::http::body::ByteStream;
use crate::http::metrics::HttpMetrics;
use crate::http::{etag, headers};

/// Returns the request's `Range`, or `None` if `If-Range` does not match and the whole blob must be sent.
pub(crate) fn requested_range<'a>(request: &'a HeaderMap, digest: &Digest) -> Option<&'a str> {
    let text = |name: HeaderName| request.get(name).and_then(|value| value.to_str().ok());
    let applies = text(IF_RANGE).is_none_or(|tag| tag == etag::from_digest(digest));
    text(RANGE).filter(|_| applies)
}

/// Returns the 416 error for a blob of `size` bytes.
pub(crate) fn range_not_satisfiable(size: u64) -> Error {
    let error =
        Error::new(Problem::RangeInvalid, "the range is outside the blob").detail(json!({ "size": size }));
    match HeaderValue::from_str(&format!("bytes */{size}")) {
        Ok(whole) => error.header(CONTENT_RANGE, whole),
        Err(_) => error,
    }
}

/// Builds a 200 response for a blob of `size` bytes, or a 206 response for a part of it.
pub(crate) fn full_or_partial(
    size: u64,
    part: Range<u64>,
    is_part: bool,
    digest: &Digest,
    body: Body,
) -> Response {
    let length = part.end - part.start;
    if !is_part {
        return reply(StatusCode::OK, digest, length, body);
    }
    let mut response = reply(StatusCode::PARTIAL_CONTENT, digest, length, body);
    let range = format!("bytes {}-{}/{size}", part.start, part.end.saturating_sub(1));
    headers::put(&mut response, CONTENT_RANGE, &range);
    response
}

/// Builds a blob response with a body of `length` bytes.
pub(crate) fn reply(status: StatusCode, digest: &Digest, length: u64, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let all = response.headers_mut();
    all.reserve(headers::PULL_HEADER_CAPACITY);
    all.insert(CONTENT_LENGTH, HeaderValue::from(length));
    // A browser must not execute the blob, whatever its content.
    all.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    all.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    all.insert(headers::ACCEL_BUFFERING, HeaderValue::from_static("no"));
    etag::put(&mut response, digest);
    response
}

/// Wraps `stream` in a response body that counts sent bytes and logs interruptions.
pub(crate) fn body(stream: ByteStream, metrics: HttpMetrics, digest: Digest) -> Body {
    let span = tracing::Span::current();
    Body::from_stream(stream.inspect(move |chunk: &io::Result<bytes::Bytes>| match chunk {
        Ok(bytes) => metrics.sent(bytes.len()),
        Err(cause) => span.in_scope(|| tracing::warn!(%digest, %cause, "blob download interrupted")),
    }))
}
