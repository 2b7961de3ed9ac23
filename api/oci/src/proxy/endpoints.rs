//! Routes requests for upstream repositories to their handlers.
//!
//! These repositories are read-only, because a push would make one name refer to two different contents.

use axum::response::Response;
use http::header::ALLOW;
use http::{HeaderValue, Method};
use serde_json::json;
use trow_api_spec::route::Route;
use trow_api_spec::{Error, Problem};

use super::request::UpstreamRequest;
use super::{blob, lists, manifest};

/// Dispatches a request to the handler for `route`.
pub(crate) async fn dispatch(
    request: &UpstreamRequest<'_>,
    route: &Route,
    method: &Method,
) -> Result<Response, Error> {
    let is_head = method == Method::HEAD;
    match route {
        _ if !is_head && method != Method::GET => Err(read_only(request, method)),
        Route::Manifest(_, reference) => manifest::get(request, reference, is_head).await,
        Route::Blob(_, digest) if is_head => blob::head(request, digest).await,
        Route::Blob(_, digest) => blob::get(request, digest).await,
        Route::Tags(_) => lists::tags(request).await,
        Route::Referrers(_, subject) => lists::referrers(request, subject).await,
        // Uploads cannot be read either.
        _ => Err(read_only(request, method)),
    }
}

/// Returns a 405 error that explains that the repository is read-only.
fn read_only(request: &UpstreamRequest<'_>, method: &Method) -> Error {
    let name = request.name;
    let why = format!(
        "{name} is a read-only upstream repository: push to the upstream registry, or use another repository name; \
         `trow import --upstream` adds images, and `trow cache purge` removes cached ones"
    );
    Error::new(Problem::Unsupported, why)
        .detail(json!({ "method": method.as_str(), "name": name.as_stored() }))
        .header(ALLOW, HeaderValue::from_static("GET, HEAD"))
}
