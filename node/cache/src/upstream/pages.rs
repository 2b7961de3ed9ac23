//! Pagination of upstream lists.
//!
//! A registry identifies the next page in `Link`, either by the last entry, as in the distribution spec, or by
//! its own number or token. A client continues by passing the returned cursor as `last`. The cursor is the last
//! entry if the registry supports that. Otherwise it is `<last entry>?<query>` with the registry's own query,
//! so that any node can continue. No tag contains `?`.
//!
//! Only the query of the URL in `Link` is used, so the next page always belongs to the same list.

use http::HeaderMap;
use http::header::LINK;
use url::form_urlencoded::{Serializer, parse};

/// A page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Page {
    /// The URL-encoded query.
    pub(super) query: String,
    /// Whether the registry generated the query, in which case only it can interpret it.
    pub(super) is_opaque: bool,
}

/// A client's position in a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cursor<'a> {
    /// The entry to continue after.
    pub(super) after: Option<&'a str>,
    /// The query of the page to continue on.
    pub(super) page: Option<&'a str>,
}

/// Returns the entry part of a client's `last` parameter.
pub fn last_entry(last: &str) -> Option<&str> {
    last.split('?').next().filter(|entry| !entry.is_empty())
}

impl<'a> Cursor<'a> {
    /// Parses a client's `last` parameter.
    pub(super) fn parse(last: Option<&'a str>) -> Cursor<'a> {
        let page = last.and_then(|last| last.split_once('?')).map(|(_, page)| page);
        Cursor { after: last.and_then(last_entry), page }
    }

    /// Returns the first page to request. `more` is added to the query unless the query is opaque.
    pub(super) fn page(&self, more: &[(&str, &str)]) -> Page {
        match self.page {
            Some(query) => Page { query: without_ns(query), is_opaque: true },
            None => Page::standard(more.iter().copied().chain(self.after.map(|after| ("last", after)))),
        }
    }
}

impl Page {
    /// Returns a page with a query as defined by the distribution spec.
    pub(super) fn standard<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Page {
        Page { query: Serializer::new(String::new()).extend_pairs(pairs).finish(), is_opaque: false }
    }

    /// Returns the next page, if any, for a response whose last entry is `last`.
    pub(super) fn next(headers: &HeaderMap, last: Option<&str>) -> Option<Page> {
        let values = headers.get_all(LINK).iter().filter_map(|value| value.to_str().ok());
        let url = values.flat_map(links).find(|(_, parameters)| is_next(parameters))?.0;
        let query = url.split_once('?').map_or("", |(_, query)| query);
        let query = without_ns(query.split('#').next().unwrap_or_default());
        let named =
            parse(query.as_bytes()).find(|(key, _)| key == "last").map(|(_, named)| named.into_owned());
        let is_opaque = match &named {
            Some(named) => Some(named.as_str()) != last,
            None => parse(query.as_bytes()).any(|(key, _)| key != "n"),
        };
        if is_opaque || named.is_some() {
            return Some(Page { query, is_opaque });
        }
        // The link only indicates that there are more entries.
        last.map(|last| Page::standard([("last", last)]))
    }

    /// Returns the cursor for a client to continue after `last`, which is on this page or immediately before it.
    pub(super) fn cursor_after(&self, last: Option<&str>) -> Option<String> {
        if self.is_opaque {
            return Some(format!("{}?{}", last.unwrap_or_default(), self.query));
        }
        last.map(str::to_owned)
    }
}

/// Removes `ns` from a query, because it would make a mirror list another registry's repository.
fn without_ns(query: &str) -> String {
    let own = |pair: &&str| !pair.is_empty() && parse(pair.as_bytes()).all(|(key, _)| key != "ns");
    query.split('&').filter(own).collect::<Vec<_>>().join("&")
}

/// Parses the URLs of a `Link` header, each with its parameters. Some registries omit the angle brackets.
fn links(value: &str) -> Vec<(&str, &str)> {
    let (mut found, mut rest) = (Vec::new(), value.trim());
    while !rest.is_empty() {
        let split = match rest.strip_prefix('<') {
            Some(inside) => inside.split_once('>'),
            None => Some(rest.split_at(rest.find(';').unwrap_or(rest.len()))),
        };
        let Some((url, after)) = split else { break };
        let mut commas = after.match_indices(',').map(|(at, _)| at);
        let end = commas.find(|at| after[at + 1..].trim_start().starts_with('<'));
        let (parameters, more) =
            end.map_or((after, ""), |end| (&after[..end], after[end + 1..].trim_start()));
        found.push((url.trim(), parameters));
        rest = more;
    }
    found
}

/// Whether the parameters contain `rel="next"`.
fn is_next(parameters: &str) -> bool {
    parameters.split(';').filter_map(|parameter| parameter.split_once('=')).any(|(key, value)| {
        let mut relations = value.trim().trim_matches('"').split_ascii_whitespace();
        key.trim().eq_ignore_ascii_case("rel") && relations.any(|one| one.eq_ignore_ascii_case("next"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(links: &[&str], last: Option<&str>) -> Option<(String, Option<String>)> {
        let mut headers = HeaderMap::new();
        for link in links {
            headers.append(LINK, link.parse().unwrap());
        }
        let page = Page::next(&headers, last)?;
        Some((page.query.clone(), page.cursor_after(last)))
    }

    #[test]
    fn the_next_page_is_found_however_a_registry_names_it() {
        let own = |query: &str| Some((query.to_owned(), Some("b".to_owned())));
        let theirs = |query: &str| Some((query.to_owned(), Some(format!("b?{query}"))));
        for (links, expected) in [
            (&["</v2/a/tags/list?n=2&last=b>; rel=\"next\""][..], own("n=2&last=b")),
            (
                &["<https://r.example/v2/a/tags/list?last=b&n=2&orderby=>;rel=next"],
                own("last=b&n=2&orderby="),
            ),
            // One that says only that there is more.
            (&["</v2/a/tags/list>; rel=\"next\""], own("last=b")),
            (&["</v2/a/tags/list?n=2>; rel=\"next\""], own("last=b")),
            (
                &["</v2/a/tags/list?next_page=gAAA%3D%3D&n=50>; rel=\"next\""],
                theirs("next_page=gAAA%3D%3D&n=50"),
            ),
            (&["https://r.example/v2/a/tags/list?next_page=x; rel=\"next\""], theirs("next_page=x")),
            (&["</v2/a/tags/list?last=eyJ0b2tlbiI6MX0%3D>; rel=\"next\""], theirs("last=eyJ0b2tlbiI6MX0%3D")),
            (&["</a?page=1>; rel=\"prev\" , </a?page=3>; rel=\"next\""], theirs("page=3")),
            (
                &["</a?page=1>; rel=\"prev\"", "</a?page=3>; title=\"a, b\"; REL=\"last next\""],
                theirs("page=3"),
            ),
            (&["</a?ns=other.example&page=3&n%73=x>; rel=\"next\""], theirs("page=3")),
            (&["</a?page=3>; rel=\"prev\""], None),
            (&["</a?page=3"], None),
            (&[""], None),
            (&[], None),
        ] {
            assert_eq!(next(links, Some("b")), expected, "{links:?}");
        }
        // Without an entry there is nothing to go on after but what the registry says.
        assert_eq!(next(&["</a?n=2>; rel=\"next\""], None), None);
        let bare = Some(("page=3".to_owned(), Some("?page=3".to_owned())));
        assert_eq!(next(&["</a?page=3>; rel=\"next\""], None), bare);
    }

    #[test]
    fn a_client_comes_back_to_the_page_that_it_was_told_of() {
        for (last, after, query, is_opaque) in [
            (None, None, "n=2", false),
            (Some("b"), Some("b"), "n=2&last=b", false),
            (Some("b?next_page=a%2Bb&n=50"), Some("b"), "next_page=a%2Bb&n=50", true),
            (Some("?page=3"), None, "page=3", true),
            (Some("b?page=3&ns=other.example"), Some("b"), "page=3", true),
        ] {
            let from = Cursor::parse(last);
            assert_eq!(
                (from.after, from.page(&[("n", "2")])),
                (after, Page { query: query.into(), is_opaque })
            );
        }
    }
}
