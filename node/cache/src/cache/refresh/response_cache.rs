//! In-memory cache of the latest upstream response for each tag and digest.
//!
//! The cache is bounded, and is lost on restart. A miss causes a new upstream request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tracing::debug;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::freshness::{Failure, FailureKind, LastResponse, NEGATIVE_TTL, ReferenceStatus, Resolution};
use crate::cache::errors;
use crate::upstream::UpstreamError;

/// The maximum number of cached references.
pub const LIMIT: usize = 32 << 10;
/// The minimum and maximum backoff after an upstream failure.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// A source of the current time.
pub type Clock = Arc<dyn Fn() -> Instant + Send + Sync>;

/// One node's cache of upstream responses.
pub struct ResponseCache {
    limit: usize,
    clock: Clock,
    all: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    repos: HashMap<RepoName, HashMap<Reference, ReferenceStatus>>,
    count: usize,
    /// The last revision of the image policy that had a minimum release age.
    policy: u64,
}

impl ResponseCache {
    /// Creates a cache of at most `limit` references.
    pub fn new(limit: usize, clock: Clock) -> ResponseCache {
        ResponseCache { limit, clock, all: Mutex::default() }
    }

    /// Returns the current time on the clock that measures the age of responses.
    pub fn now(&self) -> Instant {
        (self.clock)()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.all.lock()
    }

    /// Returns the cached status of a reference.
    pub fn get(&self, repo: &RepoName, reference: &Reference) -> ReferenceStatus {
        let all = self.lock();
        all.repos.get(repo).and_then(|one| one.get(reference)).cloned().unwrap_or_default()
    }

    /// Stores an upstream response and clears any failure.
    pub fn record_response(&self, repo: &RepoName, reference: &Reference, answer: LastResponse) {
        self.update(repo, reference, |memory| {
            *memory = ReferenceStatus { last_response: Some(answer), failure: None };
        });
    }

    /// Forgets the last response for a reference if it has reached `age`, so that the next request queries the upstream.
    pub fn expire(&self, repo: &RepoName, reference: &Reference, age: Duration) {
        let now = self.now();
        self.update(repo, reference, |memory| {
            memory.last_response.take_if(|last| now.saturating_duration_since(last.requested_at) >= age);
        });
    }

    /// Forgets all responses if they were evaluated under an earlier revision of the image policy.
    pub fn expire_before(&self, policy: u64) {
        let mut all = self.lock();
        if all.policy < policy {
            *all = Entries { policy, ..Entries::default() };
        }
    }

    /// Stores an upstream failure and starts the backoff period. Returns the error for the caller.
    pub fn record_failure(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        error: &UpstreamError,
    ) -> PullError {
        let (kind, why, pause) = match error {
            UpstreamError::NotFound => return PullError::NotFound,
            UpstreamError::Unavailable { why, retry, .. } => {
                let kind = if error.is_egress() { FailureKind::Egress } else { FailureKind::Unavailable };
                (kind, why.clone(), (*retry).clamp(BACKOFF.0, BACKOFF.1))
            }
            UpstreamError::Denied(why) => (FailureKind::Denied, why.clone(), NEGATIVE_TTL),
            UpstreamError::Bad(why) => (FailureKind::Bad, why.clone(), NEGATIVE_TTL),
        };
        debug!(repo = %name, %reference, why, "upstream request failed");
        let failure = Failure { kind, why, until: self.now() + pause };
        self.update(name.as_stored(), reference, |memory| memory.failure = Some(failure));
        errors::from_upstream(error.clone())
    }

    /// Notes that the tag was recorded at `revision`. `None` means that the tag was moved concurrently, which
    /// invalidates the cached response.
    pub fn set_revision(&self, repo: &RepoName, tag: &Tag, manifest: &Digest, revision: Option<u64>) {
        self.update(repo, &Reference::Tag(tag.clone()), |memory| {
            let is_about =
                |last: &LastResponse| matches!(&last.resolution, Resolution::Found { digest, .. } if digest == manifest);
            match (revision, memory.last_response.as_mut().filter(|last| is_about(last))) {
                (Some(revision), Some(last)) => last.revision = last.revision.max(revision),
                (None, Some(_)) => memory.last_response = None,
                (_, None) => {}
            }
        });
    }

    /// Forgets the responses for the tags that point to this manifest, so that their next request queries the upstream.
    pub fn expire_tags_of(&self, repo: &RepoName, manifest: &Digest) {
        for (tag, _) in self.tags_of(repo, manifest) {
            self.update(repo, &Reference::Tag(tag), |memory| memory.last_response = None);
        }
    }

    /// Updates the cached status of a reference.
    fn update(&self, repo: &RepoName, reference: &Reference, change: impl FnOnce(&mut ReferenceStatus)) {
        let mut all = self.lock();
        let Entries { repos, count, .. } = &mut *all;
        let one = repos.entry(repo.clone()).or_default();
        let before = one.len();
        change(one.entry(reference.clone()).or_default());
        *count += one.len() - before;
        if *count > self.limit {
            all.evict_older_half();
        }
    }

    /// Returns the tags that point to this manifest according to the upstream, each with its revision in the
    /// metadata store before the request.
    pub fn tags_of(&self, repo: &RepoName, manifest: &Digest) -> Vec<(Tag, u64)> {
        let all = self.lock();
        let found = all.repos.get(repo).into_iter().flatten().filter_map(|(reference, memory)| {
            let last = memory.last_response.as_ref()?;
            match (reference, &last.resolution) {
                (Reference::Tag(tag), Resolution::Found { digest, .. }) if digest == manifest => {
                    Some((tag.clone(), last.revision))
                }
                _ => None,
            }
        });
        found.collect()
    }
}

impl Entries {
    /// Evicts the older half of the entries.
    fn evict_older_half(&mut self) {
        let mut times: Vec<Instant> =
            self.repos.values().flatten().filter_map(|(_, one)| time(one)).collect();
        let middle = times.len() / 2;
        let Some((_, middle, _)) = (!times.is_empty()).then(|| times.select_nth_unstable(middle)) else {
            return;
        };
        let middle = *middle;
        self.repos.retain(|_, one| {
            one.retain(|_, memory| time(memory).is_some_and(|at| at > middle));
            !one.is_empty()
        });
        self.count = self.repos.values().map(HashMap::len).sum();
    }
}

/// Returns the time by which an entry is ordered for eviction.
fn time(memory: &ReferenceStatus) -> Option<Instant> {
    let last = memory.last_response.as_ref().map(|last| last.requested_at);
    last.max(memory.failure.as_ref().map(|failure| failure.until))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(n: usize) -> Reference {
        Reference::Tag(format!("t{n}").parse().unwrap())
    }

    fn answered(of: &str, asked_at: Instant, revision: u64) -> Option<LastResponse> {
        let digest = Digest::sha256(of.as_bytes());
        let answer = Resolution::Found { digest, media_type: String::new(), size: 0 };
        Some(LastResponse { resolution: answer, requested_at: asked_at, revision, percent: 100 })
    }

    #[test]
    fn the_newest_stay_when_there_are_too_many() {
        let (answers, start) = (ResponseCache::new(100, Arc::new(Instant::now)), Instant::now());
        for n in 0..1000 {
            let repo: RepoName = format!("f/x/r{}", n % 7).parse().unwrap();
            let at = start + Duration::from_secs(n as u64);
            answers.update(&repo, &tag(n), |memory| memory.last_response = answered("a", at, 0));
            assert!(answers.get(&repo, &tag(n)).last_response.is_some(), "the newest was forgotten");
            let all = answers.lock();
            assert_eq!(all.count, all.repos.values().map(HashMap::len).sum::<usize>());
            assert!(all.count <= 100);
        }
        assert!(answers.lock().count > 40, "it keeps next to nothing");
    }

    #[test]
    fn tags_are_found_by_what_they_point_to() {
        let (answers, now, repo) =
            (ResponseCache::new(100, Arc::new(Instant::now)), Instant::now(), "f/x/r".parse().unwrap());
        answers.update(&repo, &tag(1), |memory| memory.last_response = answered("a", now, 7));
        answers.update(&repo, &tag(2), |memory| memory.last_response = answered("b", now, 8));
        let itself = Reference::Digest(Digest::sha256(b"a"));
        answers.update(&repo, &itself, |memory| memory.last_response = answered("a", now, 0));
        assert_eq!(answers.tags_of(&repo, &Digest::sha256(b"a")), [("t1".parse().unwrap(), 7)]);
        assert!(answers.tags_of(&"f/x/s".parse().unwrap(), &Digest::sha256(b"a")).is_empty());
    }
}
