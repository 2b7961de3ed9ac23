//! The cache's side of `minimumReleaseAge`: records the upstreams' responses, and resolves tags for pulls.
//!
//! The rules are in [`trow_api_oci::cooldown`]. This module supplies the responses, and commits the changes.

mod adopt;
mod cleanup;
mod dates;
mod jobs;
mod list;
mod lookups;
mod schedule;
#[cfg(test)]
mod tests;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::{error, info};
use trow_api_admin::types::finding::Finding;
use trow_api_oci::cooldown::{Consumer, DateLookup, Releases, Resolved, Response, image_name};
use trow_api_policy::image_policy::{Policy, ReleaseAge};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::attachment::Subject;
use trow_blobs::ClusterState;
use trow_raft_state::StateError;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Outcome, Reference, Rejection, RepoName, Tag, clock};

use crate::upstream::UpstreamError;
pub use dates::ReleaseDates;
pub use jobs::{GetLabels, ReleaseJobParts, ReleaseJobs};
use lookups::Lookups;

/// How long a refresh waits for its records to be committed.
const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// How often a response is recorded while other nodes change the same records.
const ATTEMPTS_MAX: usize = 5;

/// Applies the image policy's minimum release ages to upstream tags. Cheap to clone.
#[derive(Clone)]
pub struct Cooldowns {
    state: ClusterState,
    dates: ReleaseDates,
    /// The tags that are never held back.
    exempt: Arc<[(RepoName, Reference)]>,
    parsed: Arc<Mutex<ParsedPolicy>>,
    lookups: Lookups,
    /// The status warnings, as of the last update of the metric.
    warnings: Arc<Mutex<Vec<Finding>>>,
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
        let (parsed, lookups, warnings) = Default::default();
        Cooldowns { state, dates, exempt: exempt.into(), parsed, lookups, warnings }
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
        let applies = matches!(reference, Reference::Tag(tag) if !self.is_exempt(name, tag));
        Ok(if applies { self.policy()?.map(|(_, policy)| policy) } else { None })
    }

    fn is_exempt(&self, name: &UpstreamName, tag: &Tag) -> bool {
        let is_listed =
            |(repo, it): &(_, _)| repo == name.as_stored() && matches!(it, Reference::Tag(it) if it == tag);
        Subject::from_tag_name(tag).is_some() || self.exempt.iter().any(is_listed)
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

    /// Returns the age of a digest for the pulls of a tag, with what a message about `minimum` needs.
    pub(crate) fn age(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        digest: Digest,
        minimum: Duration,
    ) -> Result<ReleaseAge, StateError> {
        Releases { view: &self.state.view()?, name, now: clock::now() }.explained(
            digest,
            Consumer::Pulls(tag),
            minimum,
        )
    }

    /// Returns whether a digest that a tag no longer has satisfies every minimum of that tag.
    pub(crate) fn was_released(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        digest: Digest,
    ) -> Result<bool, StateError> {
        let Some(minimum) = self.longest_minimum(name, &Reference::Tag(tag.clone()))? else {
            return Ok(true);
        };
        let releases = Releases { view: &self.state.view()?, name, now: clock::now() };
        Ok(releases.age(digest, Consumer::New)?.satisfies(minimum))
    }

    /// Resolves a tag for pulls.
    pub(crate) fn resolve(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        minimum: Duration,
    ) -> Result<Resolved, StateError> {
        Releases { view: &self.state.view()?, name, now: clock::now() }.resolve(
            tag,
            Consumer::Pulls(tag),
            minimum,
            &[],
        )
    }

    /// Returns the state of `digest` if the minimum for pulls keeps `reference` from advancing to it.
    pub(crate) fn hold(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        digest: Digest,
        at: u64,
    ) -> Result<Option<Hold>, StateError> {
        let (Reference::Tag(tag), Some(minimum)) = (reference, self.minimum(name, reference)?) else {
            return Ok(None);
        };
        let age = Releases { view: &self.state.view()?, name, now: at }.age(digest, Consumer::Pulls(tag))?;
        Ok((!age.satisfies(minimum)).then(|| Hold { is_due: age.is_due(minimum) }))
    }

    /// See [`Releases::is_rollback`].
    pub(crate) fn is_rollback(&self, name: &UpstreamName, response: &Response) -> Result<bool, StateError> {
        let (Reference::Tag(tag), Some(digest)) = (&response.reference, response.digest) else {
            return Ok(false);
        };
        Releases { view: &self.state.view()?, name, now: clock::now() }.is_rollback(tag, digest)
    }

    /// Records a response for a pull, and waits only briefly for that. If it fails, the next refresh tries again.
    pub(crate) async fn observe_briefly(
        &self,
        name: &UpstreamName,
        response: Response,
    ) -> Result<(), StateError> {
        let response = self.with_date(name, response).await?;
        let (this, name) = (self.clone(), name.clone());
        let commit = tokio::spawn(async move { this.record(&name, &response).await });
        drop(tokio::time::timeout(COMMIT_WAIT, commit).await);
        Ok(())
    }

    /// Adds the digest's release date to a response, if that can shorten its cooldown.
    async fn with_date(&self, name: &UpstreamName, response: Response) -> Result<Response, StateError> {
        let (Reference::Tag(tag), Some(digest)) = (&response.reference, response.digest) else {
            return Ok(response);
        };
        // A draft of the policy can have any minimum.
        let longest = self.policy()?.map_or(Duration::MAX, |(_, policy)| policy.longest_release_age());
        if !(Releases { view: &self.state.view()?, name, now: clock::now() }).needs_date(digest, longest)? {
            return Ok(response);
        }
        let date = match self.dates.get(name, tag, digest).await {
            Ok(date) => DateLookup::Done(date),
            Err(UpstreamError::NotFound) => DateLookup::NotFound,
            Err(error) => {
                info!(repo = %name, %tag, %error, "failed to look up release date");
                DateLookup::Failed(error.to_string())
            }
        };
        Ok(Response { date: Some(date), ..response })
    }

    /// Commits the changes that follow from a response.
    async fn record(&self, name: &UpstreamName, response: &Response) -> Result<(), RecordError> {
        self.check_clock()?;
        for _ in 0..ATTEMPTS_MAX {
            let policy = self.policy()?.map_or_else(|| Arc::new(Policy::allow_all()), |(_, policy)| policy);
            let changes =
                Releases { view: &self.state.view()?, name, now: clock::now() }.observe(&policy, response)?;
            if changes.is_empty() {
                return Ok(());
            }
            match self.state.propose(SYSTEM, Command::ChangeRecords { changes, audit: None }).await?.outcome {
                Outcome::Done => return Ok(()),
                Outcome::Rejected(Rejection::RevisionDiffers { .. }) => {}
                Outcome::Rejected(other) => return Err(other.into()),
            }
        }
        Err(Rejection::StaleBase.into())
    }
}

/// The state of a digest that a tag cannot advance to.
pub(crate) struct Hold {
    /// Whether its cooldown has ended, so that the next response confirms it.
    pub is_due: bool,
}

/// The reason why records were not changed.
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error("this node's clock differs from those of the other nodes")]
    Clock,
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Propose(#[from] trow_raft_consensus::ProposeError),
    #[error(transparent)]
    Rejected(#[from] Rejection),
}
