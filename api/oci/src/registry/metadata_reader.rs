//! Reads the cluster's metadata for a client, and decides whether a quorum must confirm the answer.
//!
//! | What is read | Where the answer comes from |
//! |---|---|
//! | content by its digest | this node: it never changes |
//! | a name, or a list | this node, once a quorum has confirmed that it is up to date |
//! | something that is not found | the same, since it may have been added elsewhere |
//!
//! Without a quorum a name is answered with a warning that the answer may be old, if the settings allow that. A miss is
//! never answered then. If it is known that there is no quorum, nobody waits for one. A node that was away and has not
//! caught up yet answers nothing, since another node can.

use std::time::{Duration, Instant, SystemTime};

use http::HeaderValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::{Metadata, Unconfirmed};
use trow_raft_state::{StateError, View};

/// How long a read by name waits for a quorum, before it is answered with a warning.
const NAME_WAIT: Duration = Duration::from_secs(2);
/// How long a miss waits for a quorum, before it is 503.
const MISS_WAIT: Duration = Duration::from_secs(5);
/// Once no leader has been found for this long, a read by name does not wait any longer. The time counts from when the
/// last leader was silent for twice its lease; most elections are over by then.
const NAME_PATIENCE: Duration = Duration::from_millis(500);
/// The same for a miss. It has no other answer, so it waits for a second election as well.
const MISS_PATIENCE: Duration = Duration::from_millis(1600);

/// `reads.without_quorum`: how a read by name is answered if no quorum confirms it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutQuorum {
    /// With what this node knows, and a warning.
    Stale,
    /// With 503.
    Refuse,
}

/// Reads the cluster's metadata for clients. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MetadataReader {
    metadata: Metadata,
    without_quorum: WithoutQuorum,
}

/// What a read found.
pub(crate) struct Lookup<T> {
    /// None if it is certain that there is nothing.
    pub(crate) value: Option<T>,
    /// The index of the last log entry that was applied when it was read.
    pub(crate) log_index: u64,
    /// The value of `Warning`, if no quorum confirmed the answer.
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

    /// As [`Self::by_name`], but asks `cached` before `look`. What it returns must be what `look` would find at that
    /// moment.
    pub(crate) async fn by_name_cached<T>(
        &self,
        cached: impl Fn() -> Option<Lookup<T>>,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        let since = match self.metadata.confirm_if_quorum(NAME_WAIT, NAME_PATIENCE).await {
            Ok(()) => {
                return match cached() {
                    Some(found) => Ok(found),
                    None => Lookup::confirmed(&self.metadata.local(), look),
                };
            }
            // The quorum has newer entries, which are on their way here.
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

    /// As [`Self::by_digest`], with `cached` as in [`Self::by_name_cached`].
    pub(crate) async fn by_digest_cached<T>(
        &self,
        cached: impl Fn() -> Option<Lookup<T>>,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        let began = Instant::now();
        self.metadata.caught_up(MISS_WAIT).await.map_err(unconfirmed)?;
        if let Some(found) = cached() {
            return Ok(found);
        }
        if let Some(found) = self.local(&look)? {
            return Ok(found);
        }
        // Boxed, or each hit would copy a future that has room for a miss.
        Box::pin(self.confirm(MISS_WAIT.saturating_sub(began.elapsed()), look)).await
    }

    /// Looks up something once a quorum has confirmed that everything acknowledged before this call is here.
    pub(crate) async fn confirm<T>(
        &self,
        wait: Duration,
        look: impl Fn(&View) -> Result<Option<T>, StateError>,
    ) -> Result<Lookup<T>, Error> {
        self.metadata.confirm_if_quorum(wait, MISS_PATIENCE).await.map_err(unconfirmed)?;
        Lookup::confirmed(&self.metadata.local(), look)
    }

    /// What this node knows, which may be old. None if it finds nothing.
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

    /// The index of the last log entry that this node has applied.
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
