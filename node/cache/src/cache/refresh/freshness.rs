//! Decides when a tag must be refreshed.
//!
//! [`decide`] uses the recorded tag, the upstream's last response, the settings and the time. A response that
//! is not marked as stale is at most twice `freshness` old. No upstream is contacted while `offline` is set.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use crate::cache::local_manifests::RecordedTag;
use crate::upstream::{Registries, Rules};

/// How long a "not found" is trusted when nothing is cached.
pub const NEGATIVE: Duration = Duration::from_secs(5);

/// The settings for an allowed repository of an upstream.
#[derive(Clone, Copy, Debug)]
pub struct RepoRules {
    /// Whether upstream requests are disabled.
    pub offline: bool,
    /// How long an upstream response for a tag is considered fresh.
    pub freshness: Duration,
    /// Whether a tag deleted upstream is also deleted from the cache.
    pub follow_deletes: bool,
}

impl RepoRules {
    /// Returns the current settings for `name`.
    ///
    /// # Errors
    /// Fails if the repository is not allowed.
    pub fn of(registries: &Registries, name: &UpstreamName) -> Result<RepoRules, PullError> {
        let Rules { allowed, offline, freshness, follow_deletes, .. } = registries.rules(name);
        allowed.map_err(PullError::Denied)?;
        Ok(RepoRules { offline, freshness, follow_deletes })
    }
}

/// Checks that the settings allow the repository.
///
/// # Errors
/// Returns [`PullError::Denied`] if they do not.
pub fn check_allowed(registries: &Registries, name: &UpstreamName) -> Result<(), PullError> {
    RepoRules::of(registries, name).map(|_| ())
}

/// The result of resolving a tag or digest upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The reference resolves to this manifest.
    Is {
        /// The manifest's digest.
        digest: Digest,
        /// The manifest's media type.
        media_type: String,
        /// The manifest's size in bytes.
        size: u64,
    },
    /// The reference does not exist.
    Gone,
}

/// An upstream's most recent response for a reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastAnswer {
    /// The result.
    pub answer: Answer,
    /// The time of the request.
    pub asked_at: Instant,
    /// The tag's revision in the metadata store before the request, or 0 if it had none. Updated when this
    /// response is recorded. A later revision in the store means that the tag was changed concurrently.
    pub revision: u64,
    /// The percentage of `freshness` for which this response is trusted. It is randomized, so that tags
    /// refreshed together do not expire together.
    pub percent: u8,
}

/// The kind of an upstream failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The upstream is unavailable.
    Unavailable,
    /// The upstream denies access.
    Denied,
    /// The upstream's response was invalid.
    Bad,
}

impl FailureKind {
    /// Returns the error for requests during the backoff period, which is the same as for the failed request.
    pub fn error(self, why: String, retry: Duration) -> PullError {
        match self {
            FailureKind::Unavailable => PullError::Unavailable { why, retry },
            FailureKind::Denied => PullError::Denied(why),
            FailureKind::Bad => PullError::Bad(why),
        }
    }
}

/// The failure of the most recent upstream request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The message for clients.
    pub why: String,
    /// The end of the backoff period.
    pub until: Instant,
}

/// The cached upstream status of a tag or digest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The most recent response.
    pub last_answer: Option<LastAnswer>,
    /// The latest failure since that response.
    pub failure: Option<Failure>,
}

/// The reason why a response may be stale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stale {
    /// Upstream requests are disabled.
    Offline,
    /// The tag was deleted upstream.
    Deleted,
    /// The upstream request failed.
    Failed(String),
}

/// The way to handle a request for a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagAction {
    /// Serve this manifest immediately.
    Serve {
        /// The manifest's digest.
        digest: Digest,
        /// The reason why the response may be stale, if any.
        stale: Option<Stale>,
        /// Whether to refresh the tag in the background.
        refresh: bool,
    },
    /// Query the upstream and wait. If a manifest is cached, wait only briefly.
    Ask {
        /// The manifest to serve if the request fails or times out.
        instead: Option<Digest>,
    },
    /// The upstream recently reported that the tag does not exist.
    Missing,
    /// The tag is not cached, and upstream requests are disabled.
    Offline,
    /// The tag is not cached, and the upstream is in its backoff period.
    Down {
        /// The kind of failure.
        kind: FailureKind,
        /// The message for the client.
        why: String,
        /// The time until the backoff period ends.
        retry: Duration,
    },
}

impl LastAnswer {
    /// Returns whether the response is still valid. Moving or deleting the recorded tag invalidates it.
    fn holds(&self, tag: Option<RecordedTag>) -> bool {
        match (&self.answer, tag) {
            (Answer::Is { digest, .. }, Some(tag)) => tag.digest == *digest || tag.revision <= self.revision,
            (Answer::Is { .. }, None) => self.revision == 0,
            (Answer::Gone, Some(tag)) => tag.revision <= self.revision,
            (Answer::Gone, None) => true,
        }
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.asked_at)
    }

    fn is_fresh(&self, rules: &RepoRules, now: Instant) -> bool {
        self.age(now) < rules.freshness * u32::from(self.percent) / 100
    }
}

impl Memory {
    /// Returns the last response if it is still valid. `tag` is the tag in the metadata store.
    pub fn valid(&self, tag: Option<RecordedTag>) -> Option<&LastAnswer> {
        self.last_answer.as_ref().filter(|last| last.holds(tag))
    }

    fn failed(&self, now: Instant) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| now < failure.until)
    }
}

/// Decides how to handle a request. `tag` is the tag in the metadata store, or `None` for a digest.
pub fn decide(tag: Option<RecordedTag>, memory: &Memory, rules: &RepoRules, now: Instant) -> TagAction {
    let last = memory.valid(tag);
    let cached = match last.map(|last| &last.answer) {
        Some(Answer::Is { digest, .. }) => Some(*digest),
        Some(Answer::Gone) if rules.follow_deletes => None,
        Some(Answer::Gone) | None => tag.map(|tag| tag.digest),
    };
    if rules.offline {
        let serve = |digest| TagAction::Serve { digest, stale: Some(Stale::Offline), refresh: false };
        return cached.map_or(TagAction::Offline, serve);
    }
    match last {
        Some(last) if last.answer == Answer::Gone => gone(last, cached, memory, rules, now),
        Some(last) => {
            let Some(digest) = cached else { return TagAction::Ask { instead: None } };
            let fresh = last.is_fresh(rules, now);
            match memory.failed(now) {
                _ if fresh => TagAction::Serve { digest, stale: None, refresh: false },
                Some(failure) => failing(digest, failure),
                None if last.age(now) < rules.freshness * 2 => {
                    TagAction::Serve { digest, stale: None, refresh: true }
                }
                None => TagAction::Ask { instead: Some(digest) },
            }
        }
        None => match (memory.failed(now), cached) {
            (Some(failure), Some(digest)) => failing(digest, failure),
            (Some(failure), None) => down(failure, now),
            (None, instead) => TagAction::Ask { instead },
        },
    }
}

/// Decides after the upstream returned "not found". `kept` is the manifest that is still cached, if any.
fn gone(
    last: &LastAnswer,
    kept: Option<Digest>,
    memory: &Memory,
    rules: &RepoRules,
    now: Instant,
) -> TagAction {
    let failure = memory.failed(now);
    let Some(digest) = kept else {
        return match failure {
            _ if last.age(now) < NEGATIVE => TagAction::Missing,
            Some(failure) => down(failure, now),
            None => TagAction::Ask { instead: None },
        };
    };
    // The response is marked as stale either way, so do not wait for the upstream.
    let refresh = failure.is_none() && !last.is_fresh(rules, now);
    TagAction::Serve { digest, stale: Some(Stale::Deleted), refresh }
}

fn failing(digest: Digest, failure: &Failure) -> TagAction {
    TagAction::Serve { digest, stale: Some(Stale::Failed(failure.why.clone())), refresh: false }
}

fn down(failure: &Failure, now: Instant) -> TagAction {
    let Failure { kind, why, until } = failure.clone();
    TagAction::Down { kind, why, retry: until.saturating_duration_since(now) }
}
