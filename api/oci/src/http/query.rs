//! Query string parsing.

use serde_json::json;
use trow_api_spec::text::{decode, excerpt};
use trow_api_spec::{Error, Problem};

/// Decoded query parameters in request order. `+` is not decoded as a space, because media types contain it.
#[derive(Clone, Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string, without the leading `?`.
    ///
    /// # Errors
    /// `QueryInvalid` if it is not percent-encoded UTF-8, or contains control characters.
    pub fn parse(text: Option<&str>) -> Result<Query, Error> {
        let pairs = text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let decoded = pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(name)?.into_owned(), decode(value)?.into_owned()))
        });
        decoded.collect::<Option<_>>().map(Query).ok_or_else(|| {
            let why = "the query must be percent-encoded UTF-8 without control characters";
            Error::new(Problem::QueryInvalid, why).detail(json!({ "query": text.map(excerpt) }))
        })
    }

    /// Returns the first value of `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Returns all values of `name`.
    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, value)| value.as_str())
    }
}
