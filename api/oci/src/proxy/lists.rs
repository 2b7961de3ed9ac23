//! Upstream list endpoints: a repository's tags (end-8) and a manifest's referrers (end-12). The upstream
//! produces the lists, one page at a time.

use axum::response::{IntoResponse, Response};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use trow_api_spec::manifest::media_type::INDEX;
use trow_api_spec::{Error, Problem};
use trow_raft_types::Digest;

use super::request::UpstreamRequest;
use crate::http::headers;
use crate::http::page::Page;
use crate::upstreams::UpstreamList;

/// Handles GET for the tag list.
pub(super) async fn tags(request: &UpstreamRequest<'_>) -> Result<Response, Error> {
    let page = Page::parse(request.query)?;
    let n = request.query.get("n").map(|_| page.limit);
    let relayed = request.upstreams.tags(request.name, n, page.after).await;
    let relayed = relayed.map_err(|error| request.error_with_log_id(error, Problem::NameUnknown, "tags"))?;
    let limit = n.map(|n| n.to_string());
    list_response(request, &relayed, "application/json", limit.as_deref().map(|limit| ("n", limit)))
}

/// Handles GET for the referrers list, which is paginated only if it is too large for one response.
pub(super) async fn referrers(request: &UpstreamRequest<'_>, subject: &Digest) -> Result<Response, Error> {
    let wanted = request.query.get("artifactType").filter(|text| !text.is_empty());
    let relayed = match request.query.get("last").filter(|last| !last.is_empty()) {
        Some(last) => request.upstreams.referrers_from(request.name, subject, wanted, last).await,
        None => request.upstreams.referrers(request.name, subject, wanted).await,
    };
    let unknown = Problem::ManifestUnknown;
    let relayed = relayed.map_err(|error| request.error_with_log_id(error, unknown, &subject.to_string()))?;
    let mut response =
        list_response(request, &relayed, INDEX, wanted.map(|wanted| ("artifactType", wanted)))?;
    if wanted.is_some() && relayed.filtered {
        headers::put(&mut response, headers::FILTERS, "artifactType");
    }
    Ok(response)
}

/// Builds a list response. `with` is a query parameter to preserve in the link to the next page.
fn list_response(
    request: &UpstreamRequest<'_>,
    relayed: &UpstreamList,
    content_type: &'static str,
    with: Option<(&str, &str)>,
) -> Result<Response, Error> {
    let mut response = relayed.json.clone().into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if let Some(last) = &relayed.next {
        // Preserve `ns` too, or the next page would come from a different registry.
        let ns = request.query.get("ns").map(|ns| ("ns", ns));
        let next: Vec<_> = with.into_iter().chain([("last", last.as_str())]).chain(ns).collect();
        headers::next_page(&mut response, request.path, &next);
    }
    headers::log_id(&mut response, request.reader.log_index()?);
    headers::stale(&mut response, relayed.stale.as_deref());
    Ok(response)
}
