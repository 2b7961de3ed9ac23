//! Lists the tags of an upstream repository.
//!
//! A client that follows the links receives every tag once, in pages of the requested size. This also works
//! with registries that send smaller pages, reject a large `n`, or ignore `last`.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use trow_api_spec::UpstreamName;

use super::{LIST_BYTES_MAX, ListPage, ListRequest, PAGES_MAX, TIME_MAX};
use crate::upstream::error::{RETRY, UpstreamError};
use crate::upstream::metrics::RequestKind;
use crate::upstream::pages::{Cursor, Page};
use crate::upstream::registry::Registry;

/// The memory overhead of a tag in addition to its name, in bytes.
const TAG_OVERHEAD: usize = 32;

#[derive(Deserialize)]
struct TagList {
    tags: Option<Vec<String>>,
}

/// A page that was read.
struct FetchedPage {
    json: Bytes,
    tags: Vec<String>,
    next: Option<Page>,
}

/// Lists up to `n` tags after `last`, or one upstream page if `n` is not set.
pub(in super::super) async fn list(
    registry: &Registry,
    name: &UpstreamName,
    n: Option<usize>,
    last: Option<&str>,
) -> Result<ListPage, UpstreamError> {
    let until = Instant::now() + TIME_MAX;
    let path = "tags/list".to_owned();
    let list = ListRequest { registry, name, kind: RequestKind::Tags, accept: "application/json", path };
    let start = Cursor::parse(last);
    let (mut page, mut read) = read_first(&list, n, start).await?;
    // If the registry got no `last`, or has opaque pages, it starts at the first tag. Then search its pages
    // for the client's last tag, and skip everything before it.
    let knows_last = !page.query.is_empty() && read.next.as_ref().is_none_or(|next| !next.is_opaque);
    let mut sought = start.after.filter(|_| start.page.is_none() && !knows_last);
    let (mut tags, mut verbatim, mut more) = (Vec::new(), None, None);
    for pages in 1.. {
        let FetchedPage { json, tags: mut new, next } = read;
        let found = start.after.and_then(|after| new.iter().position(|tag| tag == after));
        if let Some(found) = found {
            tags.clear();
            new.drain(..=found);
            sought = None;
        }
        verbatim = (pages == 1 && found.is_none() && sought.is_none()).then_some(json);
        // The tag may have been deleted. In that case, keep all tags that sort after it.
        new.retain(|tag| sought.is_none_or(|after| tag.as_str() > after));
        tags.extend(new);
        more = next.filter(|next| *next != page);
        let is_enough = n.map_or(!tags.is_empty(), |n| tags.len() >= n) && sought.is_none();
        let Some(next) = more.as_ref().filter(|_| !is_enough) else { break };
        let bytes = tags.iter().map(|tag| tag.len() + TAG_OVERHEAD).sum::<usize>();
        let answer = match pages == PAGES_MAX || bytes > LIST_BYTES_MAX {
            true => None,
            false => timeout_at(until, read_page(&list, next)).await.ok(),
        };
        match answer {
            Some(Ok(new)) => (page, read) = (next.clone(), new),
            Some(Err(error)) if tags.is_empty() || sought.is_some() => return Err(error),
            None if sought.is_some() => {
                let why = "has too many tags to search for `last`: follow the Link header instead";
                return Err(registry.unavailable(why, RETRY));
            }
            // After an error, return the tags so far. The client receives the error when it continues.
            _ => break,
        }
    }
    let mut next = more.and_then(|more| more.cursor_after(tags.last().map(String::as_str)));
    if let Some(n) = n.filter(|n| tags.len() > *n || *n == 0) {
        tags.truncate(n);
        verbatim = None;
        // The first omitted tag is on the last page read, unless the client's last tag was not found.
        next = match (tags.last(), sought) {
            (Some(last), Some(_)) => Some(last.clone()),
            (Some(last), None) => page.cursor_after(Some(last)),
            (None, _) => None,
        };
    }
    let put_together = || json!({ "name": name.repo(), "tags": tags }).to_string().into();
    Ok(ListPage { json: verbatim.unwrap_or_else(put_together), next, filtered: false })
}

/// Returns the first page and the query that fetched it. Some registries reject a large `n`, or a tag in `last`
/// where they expect their own token. The request is then retried without those parameters.
async fn read_first(
    list: &ListRequest<'_>,
    n: Option<usize>,
    start: Cursor<'_>,
) -> Result<(Page, FetchedPage), UpstreamError> {
    let n = n.map(|n| n.to_string());
    let first = start.page(n.as_deref().map(|n| ("n", n)).as_slice());
    let mut simpler = vec![start.page(&[]), Page::standard([])];
    simpler.retain(|page| *page != first && !first.is_opaque);
    simpler.dedup();
    let mut read = read_page(list, &first).await;
    let mut page = first;
    for next in simpler {
        if !matches!(read, Err(UpstreamError::Bad(_))) {
            break;
        }
        read = read_page(list, &next).await;
        page = next;
    }
    read.map(|read| (page, read))
}

async fn read_page(list: &ListRequest<'_>, page: &Page) -> Result<FetchedPage, UpstreamError> {
    let answer = list.registry.error_for_status(list.send(page).await?)?;
    let (headers, json) = list.read(answer).await?;
    let document: Result<TagList, _> = serde_json::from_slice(&json);
    let document = document.map_err(|_| list.registry.bad("returned an invalid tag list"))?;
    let tags = document.tags.unwrap_or_default();
    let next = Page::next(&headers, tags.last().map(String::as_str));
    Ok(FetchedPage { json, tags, next })
}
