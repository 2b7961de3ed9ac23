//! Lists of an upstream's repository, put together from the registry's pages.
//!
//! They are JSON as the distribution-spec has it. Their size is limited, and they say how to go on where they end.

pub(super) mod referrers;
pub(super) mod tags;

use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, Method};
use trow_api_spec::UpstreamName;

use super::error::UpstreamError;
use super::meter::RequestKind;
use super::pages::Page;
use super::registry::{Answer, Registry, RegistryRequest};

/// The largest page that is read, in bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// How many bytes of pages make up one list. It travels between nodes as a manifest does.
const LIST_BYTES_MAX: usize = 4_000_000;
/// How many pages make up one list.
const PAGES_MAX: usize = 200;
/// No further page is waited for after this time; the client is told how to go on.
const TIME_MAX: Duration = Duration::from_secs(5);

/// A list, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPage {
    /// At most 4 MiB.
    pub json: Bytes,
    /// What the client gives as `last` to go on; none at the end.
    pub next: Option<String>,
    /// Whether the upstream applied the filter.
    pub filtered: bool,
}

/// Which list is asked for.
struct List<'a> {
    registry: &'a Registry,
    name: &'a UpstreamName,
    kind: RequestKind,
    /// The media type that is asked for.
    accept: &'static str,
    /// Below the repository, such as `tags/list`.
    path: String,
}

impl List<'_> {
    /// Asks for a page and gives the answer whatever its status is.
    async fn ask(&self, page: &Page) -> Result<Answer, UpstreamError> {
        let request = RegistryRequest {
            method: Method::GET,
            kind: self.kind,
            name: self.name,
            path: self.path.clone(),
            query: page.query.clone(),
            headers: HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(self.accept))]),
        };
        self.registry.exchange(request).await
    }

    /// The headers and the body of an answer.
    async fn read(&self, mut answer: Answer) -> Result<(HeaderMap, Bytes), UpstreamError> {
        let headers = std::mem::take(answer.response.headers_mut());
        Ok((headers, self.registry.read(answer, PAGE_BYTES_MAX).await?))
    }
}
