//! The referrers API (end-12), which lists the referrers of a manifest as an image index.
//!
//! An unknown subject has no referrers, so the response is never 404. For registries without this API, clients
//! keep a list under the tag `sha256-<digest>`. Trow does not read that list. Its manifests have a `subject` and
//! are found by it, as the distribution-spec requires, and tools also use such tags for copies of the image.

#[cfg(test)]
mod tests;

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde::Deserialize;
use trow_api_spec::Error;
use trow_api_spec::manifest::media_type::INDEX;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Algorithm, Digest, RepoName};

use crate::http::headers;
use crate::http::page::Page;
use crate::http::query::Query;
use crate::registry::metadata_reader::MetadataReader;

/// Maximum size of the descriptors in one response, in bytes. Clients accept an index of 4 MiB.
const PAGE_BYTES: usize = 4_000_000;
/// Maximum number of bytes read for one response, including descriptors that are filtered out.
const READ_BYTES: usize = 16 << 20;
/// Maximum number of descriptors filtered out for one response. At this limit, the response has fewer
/// descriptors than requested, possibly none, and links to the next page.
const SKIPPED_MAX: usize = 10_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    artifact_type: Option<String>,
}

/// One page of descriptors, in lexical order of their digests.
#[derive(Default)]
pub struct ReferrersPage {
    /// The JSON descriptors of the referrers on this page.
    pub descriptors: Vec<Bytes>,
    /// The `last` parameter for the next page, if there may be one.
    pub next: Option<String>,
}

/// Builds one page while scanning rows, so that a subject's referrers are never all in memory.
struct PageBuilder<'a> {
    limit: usize,
    artifact_type: Option<&'a str>,
    descriptors: Vec<Bytes>,
    /// The last row scanned, whether or not it is on the page. The next page starts after it.
    last: Option<String>,
    /// Whether there may be more.
    more: bool,
    skipped: usize,
    /// Bytes on the page.
    bytes: usize,
    /// Bytes that the filter has read.
    read: usize,
}

/// Handles GET of the referrers list. `uncopied` are the referrers that only the source of a migration has.
pub(crate) async fn list(
    reader: &MetadataReader,
    repo: &RepoName,
    subject: &Digest,
    query: &Query,
    uncopied: Vec<(Digest, Bytes)>,
) -> Result<Response, Error> {
    let page = Page::parse(query)?;
    let wanted = query.get("artifactType").filter(|text| !text.is_empty());
    let found = reader
        .by_name(|view| read_merged_page(view, repo, subject, wanted, &page, &uncopied).map(Some))
        .await?;
    let ReferrersPage { descriptors: shown, next } = found.value.unwrap_or_default();

    let mut response = index(&shown).into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(INDEX));
    if let Some(last) = next {
        let limit = page.limit.to_string();
        let mut parameters = vec![("n", limit.as_str()), ("last", last.as_str())];
        parameters.extend(wanted.map(|wanted| ("artifactType", wanted)));
        headers::next_page(&mut response, &format!("/v2/{repo}/referrers/{subject}"), &parameters);
    }
    if wanted.is_some() {
        headers::put(&mut response, headers::FILTERS, "artifactType");
    }
    headers::log_id(&mut response, found.log_index);
    headers::warning(&mut response, found.warning);
    Ok(response)
}

/// Returns an image index that lists the JSON `descriptors`.
pub(crate) fn index(descriptors: &[Bytes]) -> Vec<u8> {
    let start = format!("{{\"schemaVersion\":2,\"mediaType\":\"{INDEX}\",\"manifests\":[");
    [start.as_bytes(), &descriptors.join(&b','), b"]}"].concat()
}

/// Reads the page that starts after `page.after`.
pub fn read_page(
    view: &View,
    repo: &RepoName,
    subject: &Digest,
    wanted: Option<&str>,
    page: &Page<'_>,
) -> Result<ReferrersPage, StateError> {
    read_merged_page(view, repo, subject, wanted, page, &[])
}

/// Like [`read_page`], but adds `others`, which are sorted by digest.
fn read_merged_page(
    view: &View,
    repo: &RepoName,
    subject: &Digest,
    wanted: Option<&str>,
    page: &Page<'_>,
    others: &[(Digest, Bytes)],
) -> Result<ReferrersPage, StateError> {
    let limit = page.limit;
    let (shown, last) = (Vec::new(), None);
    let mut builder = PageBuilder {
        limit,
        artifact_type: wanted,
        descriptors: shown,
        last,
        more: false,
        skipped: 0,
        bytes: 0,
        read: 0,
    };
    if limit == 0 {
        return Ok(ReferrersPage::default());
    }
    let mut others = others.iter().peekable();
    let mut add = |digest: &Digest, descriptor: &[u8]| {
        let text = digest.to_string();
        !builder.more && (page.after.is_some_and(|after| *text <= *after) || builder.row(text, descriptor))
    };
    view.referrers(repo, subject, page.after.and_then(seek).as_ref(), &mut |digest, descriptor| {
        while let Some((other, descriptor)) = others.next_if(|(other, _)| *other < digest) {
            add(other, descriptor);
        }
        others.next_if(|(other, _)| *other == digest);
        Ok(add(&digest, descriptor))
    })?;
    for (other, descriptor) in others {
        add(other, descriptor);
    }
    let PageBuilder { descriptors: shown, last, more, .. } = builder;
    Ok(ReferrersPage { descriptors: shown, next: last.filter(|_| more) })
}

/// Returns a digest at or slightly before the position of `text`, from which to start scanning. A client may
/// send arbitrary text.
fn seek(text: &str) -> Option<Digest> {
    let (algorithm, hex) = [Algorithm::Sha512, Algorithm::Sha256].into_iter().find_map(|algorithm| {
        let rest = text.strip_prefix(algorithm.as_str())?;
        Some((algorithm, rest.strip_prefix(':')?))
    })?;
    let is_hex = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let mut digits: Vec<u8> = hex.bytes().take_while(|byte| is_hex(byte)).collect();
    let beyond = hex.as_bytes().get(digits.len()).is_some_and(|byte| *byte > b'f');
    digits.resize(2 * algorithm.size(), if beyond { b'f' } else { b'0' });
    let digits = String::from_utf8(digits).ok()?;
    format!("{}:{digits}", algorithm.as_str()).parse().ok()
}

impl PageBuilder<'_> {
    /// Processes the next row. Returns false if the page is complete.
    fn row(&mut self, text: String, descriptor: &[u8]) -> bool {
        if let Some(wanted) = self.artifact_type {
            self.read += descriptor.len();
            let read = serde_json::from_slice::<Descriptor>(descriptor).ok();
            if read.and_then(|read| read.artifact_type).as_deref() != Some(wanted) {
                return self.skip(text);
            }
        }
        self.push(text, Bytes::copy_from_slice(descriptor))
    }

    /// Skips a row. A page that has reached its scan limits ends here, even if it is empty.
    fn skip(&mut self, text: String) -> bool {
        self.last = Some(text);
        self.skipped += 1;
        self.more = self.skipped >= SKIPPED_MAX || self.read > READ_BYTES;
        !self.more
    }

    /// Adds a row to the page if it fits.
    fn push(&mut self, text: String, descriptor: Bytes) -> bool {
        self.bytes += descriptor.len() + 1;
        // Always include one descriptor, however large, or the client could never get past it.
        let full = self.bytes > PAGE_BYTES || self.read > READ_BYTES;
        if self.descriptors.len() == self.limit || (full && !self.descriptors.is_empty()) {
            self.more = true;
            return false;
        }
        self.descriptors.push(descriptor);
        self.last = Some(text);
        true
    }
}
