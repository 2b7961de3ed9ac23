//! Reads the cluster's metadata for clients, and decides whether a quorum must confirm the result.
//!
//! | Read | Served from |
//! |---|---|
//! | content by digest | local metadata, because the content never changes |
//! | a name or a list | local metadata, after a quorum has confirmed that it is up to date |
//! | a miss | the same, because the content may have been added on another node |
//!
//! Without a quorum, a read by name is served with a staleness warning if the settings allow it, and a miss is
//! never served. Reads do not wait for a quorum that is known to be lost. A node that has not caught up after
//! an outage serves no reads, because another node can.

use std::time::{Duration, Instant, SystemTime};

use http::HeaderValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::{Metadata, Unconfirmed};
use trow_raft_state::{StateError, View};

/// How long a read by name waits for a quorum before it is served with a warning.
const NAME_WAIT: Duration = Duration::from_secs(2);
/// How long a miss waits for a quorum before it fails with 503.
const MISS_WAIT: Duration = Duration::from_secs(5);
/// A read by name stops waiting after this long without a leader. The time starts when the last leader
/// has been unresponsive for twice its lease. Most elections have finished by then.
const NAME_LEADERLESS_TIMEOUT: Duration = Duration::from_millis(500);
/// The same limit for a miss. A miss has no stale fallback, so it also waits for a second election.
const MISS_LEADERLESS_TIMEOUT: Duration = Duration::from_millis(1600);

/// `reads.without_quorum`: how to handle a read by name that no quorum confirms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutQuorum {
    /// Serve the local metadata with a warning.
    Stale,
    /// Fail with 503.
    Refuse,
}

/// Reads the cluster's metadata for clients. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MetadataReader {
    metadata: Metadata,
    without_quorum: WithoutQuorum,
}

/// The result of a metadata read.
pub(crate) struct Lookup<T> {
    /// The value, or `None` if it definitely does not exist.
    pub(crate) value: Option<T>,
    /// The applied index at the time of the read.
    pub(crate) log_index: u64,
    /// The `Warning` header value, if no quorum confirmed the result.
    pub(crate) warning: Option<HeaderValue>,
}

impl<T> Lookup<T> {
    fn confirmed(view: &View, look: impl Fn(&View) -> Result<Option<T>, StateError>) -> Result<Self, Error> {
        Ok(Lookup { value: look(view)?, log_index: view.applied()?, warning: None })
    }
}

impl MetadataReader {
    pub(crate) fn new(metadata: Metadata, without_quorum: WithoutQuorum) -> Self {
        MetadataReader { metadata, without_quorum }
    }

    /// Looks up a name or a list.
    pub(crate) async fn by_name<T>(
        &self,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        self.by_name_cached(|| None, look).await
    }

    /// Like [`Self::by_name`], but tries `cached` before `look`. `cached` must return what `look` would find at
    /// that moment.
    pub(crate) async fn by_name_cached<T>(
        &self,
        cached: impl Fn() -> Option<Lookup<T>>,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        let since = match self.metadata.confirm_if_quorum(NAME_WAIT, NAME_LEADERLESS_TIMEOUT).await {
            Ok(()) => {
                return match cached() {
                    Some(found) => Ok(found),
                    None => Lookup::confirmed(&self.metadata.local(), look),
                };
            }
            // The quorum has newer entries, which are still being replicated to this node.
            Err(Unconfirmed::Behind) => return Box::pin(self.confirm(MISS_WAIT - NAME_WAIT, look)).await,
            Err(Unconfirmed::NoQuorum { since }) => since,
        };
        if self.without_quorum == WithoutQuorum::Refuse {
            return Err(unconfirmed(Unconfirmed::NoQuorum { since }));
        }
        if let Some(found) = cached() {
            return Ok(Lookup { warning: Some(stale_since(since)), ..found });
        }
        if let Some(found) = self.local(&look)? {
            return Ok(Lookup { warning: Some(stale_since(since)), ..found });
        }
        Box::pin(self.confirm(MISS_WAIT - NAME_WAIT, look)).await
    }

    /// Looks up content by its digest.
    pub(crate) async fn by_digest<T>(
        &self,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        self.by_digest_cached(|| None, look).await
    }

    /// Like [`Self::by_digest`], with `cached` as in [`Self::by_name_cached`].
    pub(crate) async fn by_digest_cached<T>(
        &self,
        cached: impl Fn() -> Option<Lookup<T>>,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        let began = Instant::now();
        self.metadata.wait_caught_up(MISS_WAIT).await.map_err(unconfirmed)?;
        if let Some(found) = cached() {
            return Ok(found);
        }
        if let Some(found) = self.local(&look)? {
            return Ok(found);
        }
        // Boxed, so that hits do not copy a future large enough for a miss.
        Box::pin(self.confirm(MISS_WAIT.saturating_sub(began.elapsed()), look)).await
    }

    /// Runs `look` after a quorum confirms that this node has applied every write acknowledged before the call.
    pub(crate) async fn confirm<T>(
        &self,
        wait: Duration,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        self.metadata.confirm_if_quorum(wait, MISS_LEADERLESS_TIMEOUT).await.map_err(unconfirmed)?;
        Lookup::confirmed(&self.metadata.local(), look)
    }

    /// Runs `look` on the local metadata, which may be stale. Returns `None` on a miss.
    pub(crate) fn local<T>(
        &self,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Option<Lookup<T>>, Error> {
        let view = self.metadata.local();
        let value = look(&view)?;
        if value.is_none() {
            return Ok(None);
        }
        Ok(Some(Lookup { value, log_index: view.applied()?, warning: None }))
    }

    /// Returns this node's applied index.
    pub(crate) fn log_index(&self) -> Result<u64, Error> {
        Ok(self.metadata.local().applied()?)
    }
}

fn unconfirmed(why: Unconfirmed) -> Error {
    let why = match why {
        Unconfirmed::NoQuorum { .. } => "no quorum is available to confirm this read; try again",
        Unconfirmed::Behind => {
            "this node is still catching up with the cluster; try again or use another node"
        }
    };
    Error::new(Problem::Unavailable, why)
}

fn stale_since(since: SystemTime) -> HeaderValue {
    let since = OffsetDateTime::from(since).replace_nanosecond(0).ok();
    let since = since.and_then(|since| since.format(&Rfc3339).ok()).unwrap_or_else(|| "unknown".to_owned());
    HeaderValue::from_str(&format!("299 - \"stale: no quorum since {since}\""))
        .unwrap_or(HeaderValue::from_static("299 - \"stale: no quorum\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_has_the_documented_form() {
        let value = stale_since(SystemTime::UNIX_EPOCH + Duration::from_millis(1_500));
        assert_eq!(value, "299 - \"stale: no quorum since 1970-01-01T00:00:01Z\"");
    }
}
