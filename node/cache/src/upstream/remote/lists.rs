//! Reads a remote's lists to their end. Unlike the cache's lists, they are complete or an error.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method};
use serde::Deserialize;
use serde_json::Value;
use trow_api_oci::http::headers::MIGRATION;
use trow_api_oci::migration::Progress;
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::media_type::INDEX;
use trow_raft_types::Digest;

use super::Listing;
use crate::upstream::error::UpstreamError;
use crate::upstream::error_body::{self, ErrorBody};
use crate::upstream::metrics::RequestKind;
use crate::upstream::pages::Page;
use crate::upstream::registry::{Registry, RegistryRequest, RegistryResponse};

/// The maximum size of all pages of one list, in bytes.
const LIST_BYTES_MAX: usize = 64 << 20;
/// The maximum size of a list of referrers, whose parsed form is much larger.
const REFERRERS_BYTES_MAX: usize = 8 << 20;
const PAGES_MAX: usize = 100_000;

struct List<'a> {
    registry: &'a Registry,
    name: &'a UpstreamName,
    kind: RequestKind,
    path: String,
}

/// A page of the catalog. Programs written in Go send `null` for an empty list.
#[derive(Deserialize)]
struct Catalog {
    #[serde(deserialize_with = "Option::deserialize")]
    repositories: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct TagList {
    #[serde(deserialize_with = "Option::deserialize")]
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Index {
    #[serde(deserialize_with = "Option::deserialize")]
    manifests: Option<Vec<Value>>,
}

pub(super) async fn catalog(registry: &Registry, name: &UpstreamName) -> Result<Listing, UpstreamError> {
    let list = List { registry, name, kind: RequestKind::Catalog, path: String::new() };
    list.names(|json| serde_json::from_slice::<Catalog>(json).ok().map(|page| page.repositories)).await
}

pub(super) async fn tags(registry: &Registry, name: &UpstreamName) -> Result<Listing, UpstreamError> {
    let list = List { registry, name, kind: RequestKind::Tags, path: "tags/list".to_owned() };
    list.names(|json| serde_json::from_slice::<TagList>(json).ok().map(|page| page.tags)).await
}

/// Returns `NotFound` if the registry has no referrers API.
pub(super) async fn referrers(
    registry: &Registry,
    name: &UpstreamName,
    subject: &Digest,
) -> Result<Vec<(Digest, Bytes)>, UpstreamError> {
    let list = List { registry, name, kind: RequestKind::Referrers, path: format!("referrers/{subject}") };
    let mut all = BTreeMap::new();
    let add = |json: &[u8]| {
        let page = parse_referrers(json)?;
        let last = page.last().map(|(digest, _)| digest.to_string());
        all.extend(page);
        Some(last)
    };
    list.read_pages(REFERRERS_BYTES_MAX, add).await?;
    Ok(all.into_iter().collect())
}

/// Returns whether the response for a manifest's referrers shows that the repository has no such API.
pub(super) async fn lacks_referrers_api(registry: &Registry, name: &UpstreamName, subject: &Digest) -> bool {
    let list = List { registry, name, kind: RequestKind::Referrers, path: format!("referrers/{subject}") };
    matches!(list.request_known("").await, Ok(None))
}

pub(super) fn parse_referrers(json: &[u8]) -> Option<Vec<(Digest, Bytes)>> {
    let entry = |one: Value| Some((one["digest"].as_str()?.parse().ok()?, one.to_string().into()));
    serde_json::from_slice::<Index>(json).ok()?.manifests.into_iter().flatten().map(entry).collect()
}

impl List<'_> {
    /// Returns the distinct names of all pages, sorted.
    async fn names(&self, parse: fn(&[u8]) -> Option<Option<Vec<String>>>) -> Result<Listing, UpstreamError> {
        let mut all = BTreeSet::new();
        let add = |json: &[u8]| {
            let page = parse(json)?.unwrap_or_default();
            let last = page.last().cloned();
            all.extend(page);
            Some(last)
        };
        let migration = self.read_pages(LIST_BYTES_MAX, add).await?;
        Ok(Listing { names: all.into_iter().collect(), migration })
    }

    /// Passes each page to `add`, which returns its last entry, or `None` if the page is invalid. The first request has
    /// no `n`, because registries reject a value above their own limit. Returns the least progress that a page reports.
    async fn read_pages(
        &self,
        bytes_max: usize,
        mut add: impl FnMut(&[u8]) -> Option<Option<String>>,
    ) -> Result<Option<Progress>, UpstreamError> {
        let mut migration = None;
        let (mut query, mut requested, mut bytes) = (String::new(), HashSet::new(), 0);
        while requested.len() < PAGES_MAX && bytes <= bytes_max {
            let mut response = match self.request(&query).await {
                Err(UpstreamError::NotFound) if !requested.is_empty() => {
                    return Err(self.registry.bad("returned 404 in the middle of a list"));
                }
                response => response?,
            };
            let headers = std::mem::take(response.response.headers_mut());
            let progress = |value| {
                if value == Progress::CaughtUp.as_str() { Progress::CaughtUp } else { Progress::Incomplete }
            };
            migration = migration.max(headers.get(MIGRATION).map(progress));
            let json = self.registry.read(response, bytes_max).await?;
            let last =
                add(&json).ok_or_else(|| self.registry.bad("returned an invalid or truncated list"))?;
            bytes += json.len() + query.len();
            requested.insert(query);
            match Page::next(&headers, last.as_deref()) {
                Some(next) if !requested.contains(&next.query) => query = next.query,
                Some(_) if last.is_some() => return Err(self.registry.bad("repeats a page of a list")),
                // Some registries link to a next page even after the last entry.
                _ => return Ok(migration),
            }
        }
        Err(self
            .registry
            .bad(format_args!("returned a list of more than {} MiB or {PAGES_MAX} pages", bytes_max >> 20)))
    }

    async fn request(&self, query: &str) -> Result<RegistryResponse, UpstreamError> {
        self.request_known(query).await?.ok_or(UpstreamError::NotFound)
    }

    /// Returns `None` if the registry has no referrers API, and `NotFound` if it may lack only this list.
    async fn request_known(&self, query: &str) -> Result<Option<RegistryResponse>, UpstreamError> {
        let is_referrers = self.kind == RequestKind::Referrers;
        let accept = HeaderValue::from_static(if is_referrers { INDEX } else { "application/json" });
        let (name, kind, path, query) = (self.name, self.kind, self.path.clone(), query.to_owned());
        let headers = HeaderMap::from_iter([(ACCEPT, accept)]);
        let request = RegistryRequest { method: Method::GET, kind, name, path, query, headers, push: None };
        let response = self.registry.exchange(request).await?;
        let content_type = response.response.headers().get(CONTENT_TYPE);
        let is_web_page = content_type.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
        match response.response.status().as_u16() {
            // These are the ways in which registries respond to a path that they do not know.
            405 | 406 | 501 if is_referrers => Ok(None),
            200 | 400 | 404 if is_referrers && is_web_page => Ok(None),
            400 | 404 if is_referrers && !self.registry.is_stale(&response.response) => {
                // zot 1.4 responds like this if there are no referrers, and Quay if it lacks the manifest.
                let body = self.registry.read(response, error_body::BYTES_MAX).await.unwrap_or_default();
                let is_about_manifest =
                    ErrorBody::parse(&body).is_some_and(|it| it.code.starts_with("MANIFEST_"));
                if body.is_empty() || is_about_manifest { Err(UpstreamError::NotFound) } else { Ok(None) }
            }
            // Harbor before 2.8.
            401 if is_referrers => {
                let body = self.registry.read(response, error_body::BYTES_MAX).await?;
                match String::from_utf8_lossy(&body).contains("un-recognized request") {
                    true => Ok(None),
                    false => Err(UpstreamError::denied(name.host())),
                }
            }
            _ => self.registry.error_with_detail(response).await.map(Some),
        }
    }
}
