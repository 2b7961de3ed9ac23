//! Relays manifests and blobs from the source of a migration. Nothing is stored.

use axum::body::Body;
use axum::response::IntoResponse as _;
use axum::response::Response;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use trow_raft_types::{Digest, Reference};

use super::{Source, SourceManifest, SourceResult};
use crate::http::etag;
use crate::http::metrics::HttpMetrics;
use crate::http::range::ByteRanges;
use crate::proxy::manifest::content_type;
use crate::registry::blob::reply;

/// Handles GET and HEAD of a manifest. Returns `None` if the source does not have it.
pub(crate) async fn manifest(
    source: &dyn Source,
    reference: &Reference,
    head: &Parts,
) -> SourceResult<Option<Response>> {
    let is_head = head.method == Method::HEAD;
    let Some(SourceManifest { digest, media_type, size, bytes }) =
        source.manifest(reference, is_head).await?
    else {
        return Ok(None);
    };
    if etag::is_not_modified(&head.headers, &digest) {
        return Ok(Some(etag::not_modified(&digest)));
    }
    let mut response = Response::new(bytes.filter(|_| !is_head).map_or_else(Body::empty, Body::from));
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(size));
    response.headers_mut().insert(CONTENT_TYPE, content_type(&media_type));
    etag::put(&mut response, &digest);
    Ok(Some(response))
}

/// Handles GET and HEAD of a blob. A request for several ranges receives the whole blob.
pub(crate) async fn blob(
    source: &dyn Source,
    digest: &Digest,
    head: &Parts,
    metrics: &HttpMetrics,
) -> SourceResult<Option<Response>> {
    let (requested, mut range) = (reply::requested_range(&head.headers, digest), None);
    if head.method == Method::HEAD || requested.is_some() {
        let Some(size) = source.blob_size(digest).await? else { return Ok(None) };
        if head.method == Method::HEAD {
            return Ok(Some(reply::reply(StatusCode::OK, digest, size, Body::empty())));
        }
        let ranges = ByteRanges::parse(requested, size);
        let Some(first) = ranges.first(size) else {
            return Ok(Some(reply::range_not_satisfiable(size).into_response()));
        };
        range = matches!(ranges, ByteRanges::One(_)).then_some(first);
    }
    let Some((size, stream)) = source.blob(digest, range.clone()).await? else { return Ok(None) };
    let (is_part, body) = (range.is_some(), reply::body(stream, metrics.clone(), *digest));
    Ok(Some(reply::full_or_partial(size, range.unwrap_or(0..size), is_part, digest, body)))
}
