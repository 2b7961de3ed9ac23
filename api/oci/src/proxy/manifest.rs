//! The upstream manifest endpoint (end-3).
//!
//! `Accept` is ignored, as it is for local manifests. The upstream request accepts all manifest types, so the
//! response does not depend on which client requested the manifest first.

use axum::body::Body;
use axum::response::Response;
use http::HeaderValue;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use trow_api_spec::{Error, Problem};
use trow_raft_types::Reference;

use super::request::UpstreamRequest;
use crate::http::{etag, headers};
use crate::upstreams::{PullError, PulledManifest};

/// Handles GET and HEAD for an upstream manifest.
pub(super) async fn get(
    request: &UpstreamRequest<'_>,
    reference: &Reference,
    head: bool,
) -> Result<Response, Error> {
    let pulled = request.upstreams.manifest(request.name, reference, head).await;
    let refused = |error| request.error_with_log_id(error, Problem::ManifestUnknown, &reference.to_string());
    let PulledManifest { digest, media_type, size, bytes, index, stale, cooldown } =
        pulled.map_err(refused)?;
    let is_known = etag::is_not_modified(request.headers, &digest);
    request.upstreams.record_served(request.name, if head || is_known { 0 } else { size }, stale.as_deref());
    let mut response = if is_known {
        etag::not_modified(&digest)
    } else {
        let body = match bytes {
            _ if head => Body::empty(),
            Some(bytes) => Body::from(bytes),
            None => return Err(refused(PullError::Failed)),
        };
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(size));
        response.headers_mut().insert(CONTENT_TYPE, content_type(&media_type));
        etag::put(&mut response, &digest);
        response
    };
    headers::log_id(&mut response, index);
    headers::stale(&mut response, stale.as_deref());
    headers::add_warning(&mut response, "cooldown", cooldown.as_deref());
    Ok(response)
}

/// Returns the upstream's media type, or `application/octet-stream` if a browser might execute that type.
pub(crate) fn content_type(media_type: &str) -> HeaderValue {
    let harmless = media_type.starts_with("application/vnd.") || media_type == "application/json";
    let value = HeaderValue::from_str(media_type).ok().filter(|_| harmless);
    value.unwrap_or(HeaderValue::from_static("application/octet-stream"))
}
