//! Lists a manifest's referrers from an upstream.
//!
//! Many registries lack the referrers API, and signal this in different ways. All of them become `NotFound`.

use std::borrow::Cow;
use std::collections::HashSet;

use bytes::Bytes;
use http::{HeaderMap, HeaderName};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use super::{LIST_BYTES_MAX, ListPage, ListRequest, PAGES_MAX, TIME_MAX};
use crate::upstream::error::UpstreamError;
use crate::upstream::metrics::RequestKind;
use crate::upstream::pages::{Cursor, Page};
use crate::upstream::registry::Registry;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");

/// A page that was read.
struct FetchedPage {
    json: Bytes,
    /// Whether the page can be relayed unchanged. See [`is_clean`].
    is_clean: bool,
    is_filtered: bool,
    next: Option<Page>,
}

/// Lists as many referrers from `last` onwards as fit in one list. Returns `NotFound` if the registry has no
/// referrers API.
pub(in super::super) async fn list(
    registry: &Registry,
    name: &UpstreamName,
    subject: &Digest,
    artifact_type: Option<&str>,
    last: Option<&str>,
) -> Result<ListPage, UpstreamError> {
    let until = Instant::now() + TIME_MAX;
    let path = format!("referrers/{subject}");
    let list = ListRequest { registry, name, kind: RequestKind::Referrers, accept: INDEX, path };
    let mut page = Cursor::parse(last).page(artifact_type.map(|kind| ("artifactType", kind)).as_slice());
    let mut read = read_page(&list, &page).await?;
    // The pages are kept as text until the end, since parsed JSON takes many times as much memory.
    let (mut pages, mut size, mut filtered) = (Vec::new(), 0, true);
    loop {
        let next = read.next.take().filter(|next| *next != page);
        filtered &= read.is_filtered && artifact_type.is_some();
        if next.is_none() && pages.is_empty() && read.is_clean {
            return Ok(ListPage { json: read.json, next: None, filtered });
        }
        size += read.json.len();
        pages.push(read.json);
        let answer = match &next {
            Some(next) if pages.len() < PAGES_MAX => timeout_at(until, read_page(&list, next)).await.ok(),
            _ => None,
        };
        match (answer, next) {
            (Some(Ok(new)), Some(next)) if size + new.json.len() <= LIST_BYTES_MAX => {
                (page, read) = (next, new);
            }
            // This includes errors, which the client receives when it continues from that page.
            (_, next) => {
                let next = next.and_then(|next| next.cursor_after(None));
                return Ok(ListPage { json: merge_pages(&pages).into(), next, filtered });
            }
        }
    }
}

async fn read_page(list: &ListRequest<'_>, page: &Page) -> Result<FetchedPage, UpstreamError> {
    let answer = match list.send(page).await {
        // If the whole repository is denied, the request for the manifest, which comes next, reports that.
        Err(UpstreamError::Denied(_) | UpstreamError::Bad(_)) => return Err(UpstreamError::NotFound),
        answer => answer?,
    };
    let answer = match answer.response.status().as_u16() {
        200 => answer,
        408 | 429 | 500 | 502..=507 | 509.. => list.registry.error_for_status(answer)?,
        _ => return Err(UpstreamError::NotFound),
    };
    let (headers, json) = list.read(answer).await?;
    // Anything else is a web page, or the registry's response to an unknown URL.
    let is_clean = is_clean(&json).ok_or(UpstreamError::NotFound)?;
    Ok(FetchedPage { is_clean, next: Page::next(&headers, None), json, is_filtered: is_filtered(&headers) })
}

/// An index of referrers. Programs written in Go write `null` for an empty list.
#[derive(Deserialize)]
struct Index<T> {
    #[serde(deserialize_with = "Option::deserialize", bound(deserialize = "T: Deserialize<'de>"))]
    manifests: Option<Vec<T>>,
}

/// An entry of an index. It is parsed only to see whether it is valid.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    #[serde(rename = "mediaType")]
    _media_type: Text,
    #[serde(rename = "digest")]
    _digest: Text,
    #[serde(rename = "size")]
    _size: u64,
}

/// A string that is parsed and discarded.
struct Text;

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        Cow::<str>::deserialize(deserializer).map(|_| Text)
    }
}

/// Returns whether an index is non-empty and has only valid descriptors, or `None` if it is not an index.
fn is_clean(json: &[u8]) -> Option<bool> {
    let valid = serde_json::from_slice::<Index<Descriptor>>(json).ok();
    let is_clean = valid.map(|index| index.manifests.is_some_and(|list| !list.is_empty()));
    is_clean.or_else(|| serde_json::from_slice::<Index<IgnoredAny>>(json).ok().map(|_| false))
}

/// Merges the distinct descriptors of all pages into one index, omitting invalid entries.
fn merge_pages(pages: &[Bytes]) -> String {
    let (mut list, mut seen) = (String::new(), HashSet::new());
    for page in pages {
        let index: Option<Index<Value>> = serde_json::from_slice(page).ok();
        for one in index.and_then(|index| index.manifests).into_iter().flatten() {
            let digest = one["digest"].as_str().and_then(|digest| digest.parse::<Digest>().ok());
            let Some(digest) = digest.filter(|_| one["mediaType"].is_string() && one["size"].is_u64()) else {
                continue;
            };
            if seen.insert(digest) {
                let comma = if list.is_empty() { "" } else { "," };
                list.push_str(&format!("{comma}{one}"));
            }
        }
    }
    format!(r#"{{"schemaVersion":2,"mediaType":"{INDEX}","manifests":[{list}]}}"#)
}

fn is_filtered(headers: &HeaderMap) -> bool {
    let values = headers.get_all(FILTERS).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|filter| filter.trim() == "artifactType")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn descriptor(name: &str) -> Value {
        json!({ "mediaType": "application/x", "digest": Digest::sha256(name.as_bytes()), "size": 1, "note": name })
    }

    fn page(manifests: &Value) -> Bytes {
        json!({ "schemaVersion": 2, "manifests": manifests }).to_string().into()
    }

    #[test]
    fn an_odd_entry_hides_none_of_the_others() {
        let (a, b) = (descriptor("a"), descriptor("b"));
        let odd = json!({ "digest": "sha256:1", "size": 1 });
        assert_eq!(is_clean(&page(&json!([a, b]))), Some(true));
        assert_eq!(is_clean(&page(&json!([a, odd]))), Some(false));
        assert_eq!(is_clean(&page(&json!([]))), Some(false));
        assert_eq!(is_clean(&page(&json!(null))), Some(false));
        for none in [json!({ "errors": [] }), json!([]), json!({ "manifests": "x" }), json!("<html>")] {
            assert_eq!(is_clean(none.to_string().as_bytes()), None, "{none}");
        }
        let list = merge_pages(&[page(&json!([a, odd, 7])), page(&json!(null)), page(&json!([b, a]))]);
        let list: Value = serde_json::from_str(&list).unwrap();
        assert_eq!(list["manifests"], json!([a, b]));
    }
}
