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
use crate::upstream::{EffectiveSettings, Registries};

/// How long a "not found" is trusted when nothing is cached.
pub const NEGATIVE_TTL: Duration = Duration::from_secs(5);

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
        let EffectiveSettings { allowed, offline, freshness, follow_deletes, .. } = registries.rules(name);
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
pub enum Resolution {
    /// The reference resolves to this manifest.
    Found {
        /// The manifest's digest.
        digest: Digest,
        /// The manifest's media type.
        media_type: String,
        /// The manifest's size in bytes.
        size: u64,
    },
    /// The tag points to this digest, which was in cooldown at the time of the request.
    Held {
        /// The digest.
        digest: Digest,
        /// Whether its cooldown had ended, but the response could not be recorded.
        was_due: bool,
    },
    /// The reference does not exist.
    NotFound,
}

/// An upstream's most recent response for a reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastResponse {
    /// The result.
    pub resolution: Resolution,
    /// The time of the request.
    pub requested_at: Instant,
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
    /// This node cannot use the upstream, but another node may.
    Egress,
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
            FailureKind::Egress => PullError::Egress { why, retry },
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
pub struct ReferenceStatus {
    /// The most recent response.
    pub last_response: Option<LastResponse>,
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
    Refresh {
        /// The manifest to serve if the request fails or times out.
        fallback: Option<Digest>,
    },
    /// The upstream recently reported that the tag does not exist.
    Missing,
    /// The tag is not cached, and points to this digest, which is in cooldown.
    InCooldown(Digest),
    /// The tag is not cached, and upstream requests are disabled.
    Offline,
    /// The tag is not cached, and the upstream is in its backoff period.
    Backoff {
        /// The kind of failure.
        kind: FailureKind,
        /// The message for the client.
        why: String,
        /// The time until the backoff period ends.
        retry: Duration,
    },
}

impl LastResponse {
    /// Returns whether the response is still valid. Moving or deleting the recorded tag invalidates it.
    fn is_valid(&self, tag: Option<RecordedTag>) -> bool {
        match (&self.resolution, tag) {
            (Resolution::Found { digest, .. }, Some(tag)) => {
                tag.digest == *digest || tag.revision <= self.revision
            }
            (Resolution::Found { .. }, None) => self.revision == 0,
            (Resolution::NotFound | Resolution::Held { .. }, Some(tag)) => tag.revision <= self.revision,
            (Resolution::NotFound | Resolution::Held { .. }, None) => true,
        }
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.requested_at)
    }

    fn is_fresh(&self, rules: &RepoRules, now: Instant) -> bool {
        self.age(now) < rules.freshness * u32::from(self.percent) / 100
    }
}

impl ReferenceStatus {
    /// Returns the last response if it is still valid. `tag` is the tag in the metadata store.
    pub fn valid(&self, tag: Option<RecordedTag>) -> Option<&LastResponse> {
        self.last_response.as_ref().filter(|last| last.is_valid(tag))
    }

    /// Returns the digest in cooldown that the upstream last returned for the tag.
    pub fn held(&self, tag: Option<RecordedTag>) -> Option<Digest> {
        match self.valid(tag)?.resolution {
            Resolution::Held { digest, .. } => Some(digest),
            Resolution::Found { .. } | Resolution::NotFound => None,
        }
    }

    fn failed(&self, now: Instant) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| now < failure.until)
    }
}

/// Decides how to handle a request. `tag` is the tag in the metadata store, or `None` for a digest.
pub fn decide(
    tag: Option<RecordedTag>,
    memory: &ReferenceStatus,
    rules: &RepoRules,
    now: Instant,
) -> TagAction {
    let last = memory.valid(tag);
    let cached = match last.map(|last| &last.resolution) {
        Some(Resolution::Found { digest, .. }) => Some(*digest),
        Some(Resolution::NotFound) if rules.follow_deletes => None,
        Some(Resolution::NotFound | Resolution::Held { .. }) | None => tag.map(|tag| tag.digest),
    };
    if rules.offline {
        let serve = |digest| TagAction::Serve { digest, stale: Some(Stale::Offline), refresh: false };
        return cached.map_or(TagAction::Offline, serve);
    }
    match last {
        Some(last) if last.resolution == Resolution::NotFound => {
            decide_not_found(last, cached, memory, rules, now)
        }
        Some(last) => {
            let fresh = last.is_fresh(rules, now);
            let Some(digest) = cached else {
                let held = memory.held(tag).filter(|_| fresh || memory.failed(now).is_some());
                return held.map_or(TagAction::Refresh { fallback: None }, TagAction::InCooldown);
            };
            match memory.failed(now) {
                _ if fresh => TagAction::Serve { digest, stale: None, refresh: false },
                Some(failure) => serve_stale(digest, failure),
                None if last.age(now) < rules.freshness * 2 => {
                    TagAction::Serve { digest, stale: None, refresh: true }
                }
                None => TagAction::Refresh { fallback: Some(digest) },
            }
        }
        None => match (memory.failed(now), cached) {
            (Some(failure), Some(digest)) => serve_stale(digest, failure),
            (Some(failure), None) => backoff(failure, now),
            (None, instead) => TagAction::Refresh { fallback: instead },
        },
    }
}

/// Decides after the upstream returned "not found". `kept` is the manifest that is still cached, if any.
fn decide_not_found(
    last: &LastResponse,
    kept: Option<Digest>,
    memory: &ReferenceStatus,
    rules: &RepoRules,
    now: Instant,
) -> TagAction {
    let failure = memory.failed(now);
    let Some(digest) = kept else {
        return match failure {
            _ if last.age(now) < NEGATIVE_TTL => TagAction::Missing,
            Some(failure) => backoff(failure, now),
            None => TagAction::Refresh { fallback: None },
        };
    };
    // The response is marked as stale either way, so do not wait for the upstream.
    let refresh = failure.is_none() && !last.is_fresh(rules, now);
    TagAction::Serve { digest, stale: Some(Stale::Deleted), refresh }
}

fn serve_stale(digest: Digest, failure: &Failure) -> TagAction {
    TagAction::Serve { digest, stale: Some(Stale::Failed(failure.why.clone())), refresh: false }
}

fn backoff(failure: &Failure, now: Instant) -> TagAction {
    let Failure { kind, why, until } = failure.clone();
    TagAction::Backoff { kind, why, retry: until.saturating_duration_since(now) }
}
