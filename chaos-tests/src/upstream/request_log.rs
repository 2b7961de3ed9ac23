//! The log of requests to the fake registry.

use std::fmt;

/// The endpoint of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// `/v2/`.
    Base,
    /// The token service.
    Token,
    /// A manifest, by tag or digest.
    Manifest,
    /// A blob.
    Blob,
    /// The list of tags.
    Tags,
    /// The list of repositories.
    Catalog,
    /// Referrers.
    Referrers,
    /// Anything else.
    Other,
}

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedRequest {
    /// The method, such as `GET` or `HEAD`.
    pub method: String,
    /// The endpoint.
    pub kind: Kind,
    /// Path and query.
    pub target: String,
    /// The `Range` header.
    pub range: Option<String>,
    /// The `Accept` header.
    pub accept: Option<String>,
    /// The `User-Agent` header.
    pub agent: Option<String>,
    /// The `Authorization` header.
    pub authorization: Option<String>,
    /// The response's status, once it is known.
    pub status: Option<u16>,
}

impl LoggedRequest {
    /// Returns the path, without the query.
    pub fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or_default()
    }
}

impl fmt::Display for LoggedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.target)?;
        if let Some(range) = &self.range {
            write!(f, " ({range})")?;
        }
        write!(f, " -> {}", self.status.map_or_else(|| "-".to_owned(), |status| status.to_string()))
    }
}

/// The logged requests, and counters of concurrent ones.
#[derive(Debug, Default)]
pub(super) struct RequestLog {
    pub(super) seen: Vec<LoggedRequest>,
    /// The number of requests that were cleared from the log.
    forgotten: usize,
    now: usize,
    pub(super) most: usize,
}

impl RequestLog {
    /// Logs the start of a request, and returns its number.
    pub(super) fn begin(&mut self, seen: LoggedRequest) -> usize {
        self.seen.push(seen);
        self.now += 1;
        self.most = self.most.max(self.now);
        self.forgotten + self.seen.len() - 1
    }

    pub(super) fn answered(&mut self, number: usize, status: u16) {
        let seen = number.checked_sub(self.forgotten).and_then(|index| self.seen.get_mut(index));
        if let Some(seen) = seen {
            seen.status = Some(status);
        }
    }

    /// Records that a response was sent completely, or that its connection broke.
    pub(super) fn end(&mut self) {
        self.now -= 1;
    }

    pub(super) fn clear_log(&mut self) {
        self.forgotten += self.seen.len();
        self.seen.clear();
        self.most = self.now;
    }
}
