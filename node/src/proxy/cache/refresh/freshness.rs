//! Decides when a tag must be refreshed.
//!
//! [`decide`] uses the recorded tag, the upstream's last answer, the settings and the time. An answer that is
//! not marked as stale is at most twice `freshness` old. No upstream is asked while `offline` is set.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use crate::proxy::cache::local_manifests::RecordedTag;
use crate::proxy::upstream::{Registries, Rules};

/// How long a "not found" is trusted when nothing is cached.
pub const NEGATIVE: Duration = Duration::from_secs(5);

/// The settings for an allowed repository of an upstream.
#[derive(Clone, Copy, Debug)]
pub struct RepoRules {
    /// Nobody is asked.
    pub offline: bool,
    /// How long an answer about a tag is believed.
    pub freshness: Duration,
    /// A tag that the upstream deleted goes here too.
    pub follow_deletes: bool,
}

impl RepoRules {
    /// The current settings.
    ///
    /// # Errors
    /// The repository is not allowed.
    pub fn of(registries: &Registries, name: &UpstreamName) -> Result<RepoRules, PullError> {
        let Rules { allowed, offline, freshness, follow_deletes, .. } = registries.rules(name);
        allowed.map_err(PullError::Denied)?;
        Ok(RepoRules { offline, freshness, follow_deletes })
    }
}

/// Whether the settings allow to ask for the repository.
///
/// # Errors
/// They do not.
pub fn check_allowed(registries: &Registries, name: &UpstreamName) -> Result<(), PullError> {
    RepoRules::of(registries, name).map(|_| ())
}

/// What an upstream answered about a tag or a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It is this.
    Is {
        /// Of the manifest.
        digest: Digest,
        /// Its media type.
        media_type: String,
        /// Its length in bytes.
        size: u64,
    },
    /// There is no such thing.
    Gone,
}

/// An upstream's last answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastAnswer {
    /// What it said.
    pub answer: Answer,
    /// When it was asked.
    pub asked_at: Instant,
    /// The tag's revision in the state before the upstream was asked, or 0 if it had none. Updated when this
    /// answer is recorded. A later revision in the state means that somebody else has changed the tag.
    pub revision: u64,
    /// The percentage of `freshness` for which this answer is trusted. It is random, so that tags that were
    /// refreshed together do not all expire together.
    pub percent: u8,
}

/// In what way an upstream failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// It cannot be asked now.
    Unavailable,
    /// The upstream denies access.
    Denied,
    /// It gave something else.
    Bad,
}

impl FailureKind {
    /// The error for requests during the pause after a failure. It is the same that the failed request got.
    pub fn error(self, why: String, retry: Duration) -> PullError {
        match self {
            FailureKind::Unavailable => PullError::Unavailable { why, retry },
            FailureKind::Denied => PullError::Denied(why),
            FailureKind::Bad => PullError::Bad(why),
        }
    }
}

/// The last attempt to ask failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// In what way.
    pub kind: FailureKind,
    /// For clients.
    pub why: String,
    /// The upstream is not asked again before this time.
    pub until: Instant,
}

/// What is remembered of a tag or a digest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// What the upstream answered last.
    pub last_answer: Option<LastAnswer>,
    /// What went wrong since.
    pub failure: Option<Failure>,
}

/// Why an answer may be old.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stale {
    /// Nobody may be asked.
    Offline,
    /// The upstream has it no longer.
    Deleted,
    /// It could not be asked.
    Failed(String),
}

/// What to do with a request for a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagAction {
    /// Serve this at once.
    Serve {
        /// Of the manifest.
        digest: Digest,
        /// How it is marked, if it may be old.
        stale: Option<Stale>,
        /// Ask the upstream meanwhile.
        refresh: bool,
    },
    /// Ask the upstream and wait. If something is cached, wait only briefly.
    Ask {
        /// What to serve when it takes too long or fails.
        instead: Option<Digest>,
    },
    /// The upstream said a moment ago that there is none.
    Missing,
    /// It is not cached, and nobody may be asked.
    Offline,
    /// It is not cached, and the upstream failed too recently to be asked again.
    Down {
        /// In what way it failed.
        kind: FailureKind,
        /// For the client.
        why: String,
        /// When to try again.
        retry: Duration,
    },
}

impl LastAnswer {
    /// Whether the answer still counts: it does not once somebody else moved or dropped the tag in the state.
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
    /// The last answer, if it still counts. `tag` is the tag as the state has it.
    pub fn valid(&self, tag: Option<RecordedTag>) -> Option<&LastAnswer> {
        self.last_answer.as_ref().filter(|last| last.holds(tag))
    }

    fn failed(&self, now: Instant) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| now < failure.until)
    }
}

/// Decides. `tag` is the tag as the state has it; there is none for a digest.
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

/// Decides after the upstream answered "not found". `kept` is the manifest that is still cached, if any.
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
    // The answer is marked as stale either way, so do not wait for the upstream.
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
