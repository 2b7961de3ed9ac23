//! The cache's side of `minimumReleaseAge`: which digests are in cooldown, and since when.
//!
//! **Invariant:** a tag advances only to a digest that the upstream returned for it after that digest's cooldown. A
//! release that is withdrawn in the meantime is therefore skipped. `cache::refresh` enforces this.

pub mod cleanup;
mod dates;
mod list;
mod withdrawal;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::{debug, error};
use trow_api_oci::cooldown::{Cooldown, ReleaseDate, image_name, key, release_age, tagged_release_age};
use trow_api_oci::records::{Record as _, Stored};
use trow_api_policy::image_policy::{Policy, ReleaseAge};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::attachment::Subject;
use trow_blobs::ClusterState;
use trow_raft_state::StateError;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Outcome, RecordChange, Reference, RepoName, Tag, clock};

use crate::upstream::UpstreamError;
pub use dates::ReleaseDates;

/// How long a refresh waits for its records to be committed.
const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// For how many milliseconds a release date is queried again although Docker Hub reports none. It does so for private
/// repositories, but also by mistake.
const MISSING_DATE_RETRIES_MS: u64 = 3_600_000;

/// Applies the image policy's minimum release ages to upstream tags. Cheap to clone.
#[derive(Clone)]
pub struct Cooldowns {
    state: ClusterState,
    dates: ReleaseDates,
    /// The tags that are never held back.
    exempt: Arc<[(RepoName, Reference)]>,
    parsed: Arc<Mutex<ParsedPolicy>>,
}

/// The image policy at a revision. It is kept only if it has a minimum.
#[derive(Clone, Default)]
struct ParsedPolicy {
    revision: Option<u64>,
    policy: Option<Arc<Policy>>,
}

impl Cooldowns {
    /// Creates an instance that never holds back the tags in `exempt`.
    pub fn new(state: ClusterState, dates: ReleaseDates, exempt: Vec<(RepoName, Reference)>) -> Cooldowns {
        Cooldowns { state, dates, exempt: exempt.into(), parsed: Arc::default() }
    }

    /// Returns the current policy and its revision, if it has a minimum.
    pub(crate) fn policy(&self) -> Result<Option<(u64, Arc<Policy>)>, StateError> {
        let view = self.state.view()?;
        let revision = view.policy_revision()?;
        let mut parsed = self.parsed.lock();
        if parsed.revision < revision
            && let Some(row) = view.policy()?
        {
            let policy = Policy::parse(&String::from_utf8_lossy(&row.document)).inspect_err(|mistakes| {
                error!(?mistakes, "failed to parse image policy, no tag is held back")
            });
            let policy = policy.ok().filter(|policy| !policy.longest_release_age().is_zero());
            *parsed = ParsedPolicy { revision, policy: policy.map(Arc::new) };
        }
        Ok(parsed.revision.zip(parsed.policy.clone()))
    }

    /// Returns the policy, unless the reference is one that it cannot hold back.
    fn policy_for(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<Option<Arc<Policy>>, StateError> {
        let is_image_tag = matches!(reference, Reference::Tag(tag) if Subject::from_tag_name(tag).is_none());
        let is_exempt = self.exempt.iter().any(|(repo, tag)| repo == name.as_stored() && tag == reference);
        Ok(if is_image_tag && !is_exempt { self.policy()?.map(|(_, policy)| policy) } else { None })
    }

    /// Returns the minimum for which a tag is held back, if it is.
    pub(crate) fn minimum(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<Option<Duration>, StateError> {
        let policy = self.policy_for(name, reference)?;
        Ok(policy
            .map(|policy| policy.release_age_for_pulls(&image_name(name, reference)))
            .filter(|age| !age.is_zero()))
    }

    /// Returns the longest minimum that applies to a tag in any namespace and mode, if there is one.
    pub(crate) fn longest_minimum(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<Option<Duration>, StateError> {
        let policy = self.policy_for(name, reference)?;
        Ok(policy
            .map(|policy| policy.release_age_anywhere(&image_name(name, reference)))
            .filter(|age| !age.is_zero()))
    }

    /// Returns the age that a digest had at the time `at`.
    pub(crate) fn age(&self, name: &UpstreamName, digest: Digest, at: u64) -> Result<ReleaseAge, StateError> {
        release_age(&self.state.view()?, name.as_stored(), digest, at)
    }

    /// Returns the current age of a digest that is requested by `reference`, which the upstream may have withdrawn.
    pub(crate) fn age_under(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        digest: Digest,
    ) -> Result<ReleaseAge, StateError> {
        let tag = if let Reference::Tag(tag) = reference { Some(tag) } else { None };
        tagged_release_age(&self.state.view()?, name.as_stored(), tag, digest, clock::now())
    }

    /// Returns whether a tag could not advance to `digest` at the time `at`.
    pub(crate) fn is_held(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        digest: Digest,
        at: u64,
    ) -> Result<bool, StateError> {
        match self.minimum(name, reference)? {
            Some(minimum) => Ok(self.age(name, digest, at)?.remaining(minimum).is_some()),
            None => Ok(false),
        }
    }

    /// Records what the upstream returned for a tag, and looks up the digest's release date.
    ///
    /// If this fails, the digest's age starts when its manifest is cached, and the next refresh tries again.
    pub(crate) async fn observe(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        upstream: Option<Digest>,
    ) -> Result<(), StateError> {
        let (reference, now) = (Reference::Tag(tag.clone()), clock::now());
        let Some(policy) = self.policy_for(name, &reference)? else { return Ok(()) };
        let (image, key) = (image_name(name, &reference), key(name.as_stored(), &reference));
        let longest = policy.release_age_anywhere(&image);
        let (base, known) =
            Cooldown::get(&self.state.view()?, &key)?.map_or((0, None), |it| (it.revision, Some(it.value)));
        let age = upstream.map(|digest| self.age(name, digest, now)).transpose()?;
        let (mut changes, mut next) = (Vec::new(), None);
        // Approvals are ignored, because they can be revoked.
        if let Some(ReleaseAge { digest, age, .. }) = age.filter(|it| it.age < Some(longest)) {
            let mut age = age.unwrap_or_default();
            let first = Cooldown { digest, at: now, needs_date: true, confirmed_ms: age.as_millis() as u64 };
            let mut record = known.clone().filter(|it| it.digest == digest).unwrap_or(first);
            if record.needs_date {
                let date = self.dates.get(name, tag, digest).await;
                debug!(repo = %name, %tag, ?date, "looked up release date");
                record.needs_date = match date {
                    Err(UpstreamError::NotFound) => now.saturating_sub(record.at) < MISSING_DATE_RETRIES_MS,
                    _ => date.is_err(),
                };
                if let Ok(Some(published)) = date {
                    age = age.max(Duration::from_millis(now.saturating_sub(published)));
                    changes.extend(self.earlier_date(name, digest, ReleaseDate { published, at: now })?);
                }
            }
            let confirmed = Duration::from_millis(record.confirmed_ms);
            if policy.release_ages(&image).any(|minimum| confirmed < minimum && minimum <= age) {
                record.confirmed_ms = age.as_millis() as u64;
            }
            next = (age < longest).then_some(record);
        }
        if next != known {
            changes
                .push(next.map_or_else(|| Cooldown::KIND.change(&key, base, None), |it| it.put(&key, base)));
        }
        let withdrawal = self.track_withdrawal(&policy, name, tag, upstream, known)?;
        let state = self.state.clone();
        let commits = tokio::spawn(async move {
            let commit =
                |change| state.propose(SYSTEM, Command::ChangeRecords { changes: vec![change], audit: None });
            // Without the withdrawal, the next refresh needs the old cooldown to detect it again.
            if let Some(change) = withdrawal
                && !commit(change).await.is_ok_and(|applied| applied.outcome == Outcome::Done)
            {
                return;
            }
            // Each kind has its own limit, so one change must not fail the other.
            futures::future::join_all(changes.into_iter().map(commit)).await;
        });
        drop(tokio::time::timeout(COMMIT_WAIT, commits).await);
        Ok(())
    }

    /// Returns the change that stores `date`, unless another tag of the digest has an earlier one.
    fn earlier_date(
        &self,
        name: &UpstreamName,
        digest: Digest,
        date: ReleaseDate,
    ) -> Result<Option<RecordChange>, StateError> {
        let key = key(name.as_stored(), &Reference::Digest(digest));
        Ok(match ReleaseDate::get(&self.state.view()?, &key)? {
            Some(Stored { value, .. }) if value.published <= date.published => None,
            known => Some(date.put(&key, known.map_or(0, |known| known.revision))),
        })
    }
}
