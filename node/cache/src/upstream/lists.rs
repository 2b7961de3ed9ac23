//! Assembles an upstream repository's lists from the registry's pages.
//!
//! Lists are JSON as defined by the distribution spec. They have a size limit, and a cursor for continuing.

pub(super) mod referrers;
pub(super) mod tags;

use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, Method};
use trow_api_spec::UpstreamName;

use super::error::UpstreamError;
use super::metrics::RequestKind;
use super::pages::Page;
use super::registry::{Registry, RegistryRequest, RegistryResponse};

/// The largest page that is read, in bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// The maximum total size of the pages in one list, in bytes. Lists are sent between nodes like manifests.
const LIST_BYTES_MAX: usize = 4_000_000;
/// The maximum number of pages in one list.
const PAGES_MAX: usize = 200;
/// The time limit for fetching further pages. After it, the client receives a cursor to continue from.
const TIME_MAX: Duration = Duration::from_secs(5);

/// A list, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPage {
    /// The JSON body, at most 4 MiB.
    pub json: Bytes,
    /// The cursor that the client passes as `last` to continue, or `None` at the end.
    pub next: Option<String>,
    /// Whether the upstream applied the filter.
    pub filtered: bool,
}

/// A request for one list.
struct ListRequest<'a> {
    registry: &'a Registry,
    name: &'a UpstreamName,
    kind: RequestKind,
    /// The media type for the `Accept` header.
    accept: &'static str,
    /// The path relative to the repository, such as `tags/list`.
    path: String,
}

impl ListRequest<'_> {
    /// Requests a page and returns the response regardless of its status.
    async fn send(&self, page: &Page) -> Result<RegistryResponse, UpstreamError> {
        let request = RegistryRequest {
            method: Method::GET,
            kind: self.kind,
            name: self.name,
            path: self.path.clone(),
            query: page.query.clone(),
            headers: HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(self.accept))]),
            push: None,
        };
        self.registry.exchange(request).await
    }

    /// Reads the headers and body of a response.
    async fn read(&self, mut answer: RegistryResponse) -> Result<(HeaderMap, Bytes), UpstreamError> {
        let headers = std::mem::take(answer.response.headers_mut());
        Ok((headers, self.registry.read(answer, PAGE_BYTES_MAX).await?))
    }
}
