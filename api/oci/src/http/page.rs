//! Pagination with `n` and `last`, as in the distribution-spec's "Listing Tags".

use serde_json::json;
use trow_api_spec::{Error, Problem};

use crate::http::query::Query;

/// Maximum number of entries per page.
pub(crate) const PAGE_MAX: usize = 10_000;

/// The page of a list that a client requests.
pub struct Page<'a> {
    /// The maximum number of entries, capped at `PAGE_MAX`.
    pub limit: usize,
    /// The page begins after this entry, which need not exist.
    pub after: Option<&'a str>,
}

impl<'a> Page<'a> {
    /// Parses `n` and `last`.
    ///
    /// # Errors
    /// `PaginationInvalid` if `n` is not a string of digits.
    pub(crate) fn parse(query: &'a Query) -> Result<Self, Error> {
        let limit = match query.get("n") {
            None => PAGE_MAX,
            Some(text) if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) => {
                text.parse::<usize>().unwrap_or(PAGE_MAX).min(PAGE_MAX)
            }
            Some(text) => {
                let why = "n must be a non-negative integer";
                let shown = trow_api_spec::text::excerpt(text);
                return Err(Error::new(Problem::PaginationInvalid, why).detail(json!({ "n": shown })));
            }
        };
        Ok(Page { limit, after: query.get("last").filter(|last| !last.is_empty()) })
    }

    /// Truncates `found`, which has up to `limit + 1` entries, to one page. Returns whether there are more.
    pub(crate) fn truncate<T>(&self, found: &mut Vec<T>) -> bool {
        let more = self.limit > 0 && found.len() > self.limit;
        found.truncate(self.limit);
        more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn n_is_clamped_or_refused() {
        let limit = |text: &str| {
            let query = Query::parse(Some(text)).unwrap();
            Page::parse(&query).map(|page| page.limit).map_err(|error| error.problem())
        };
        assert_eq!(limit(""), Ok(PAGE_MAX));
        assert_eq!(limit("n=0"), Ok(0));
        assert_eq!(limit("n=7&n=8"), Ok(7));
        assert_eq!(limit("n=10001"), Ok(PAGE_MAX));
        assert_eq!(limit("n=9223372036854775808"), Ok(PAGE_MAX));
        assert_eq!(limit("n=99999999999999999999999"), Ok(PAGE_MAX));
        for bad in ["n=-1", "n=x", "n=", "n=1.5", "n=%2b1"] {
            assert_eq!(limit(bad), Err(Problem::PaginationInvalid), "{bad}");
        }
    }
}
