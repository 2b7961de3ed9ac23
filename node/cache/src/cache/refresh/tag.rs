//! Refreshes a tag by resolving it upstream. Concurrent callers share one request.
//!
//! The refresh sends a HEAD request. If the tag has moved, the new manifest is downloaded before the response
//! is used, so that there is always a manifest to serve. Uncached digests are resolved in the same way.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use tracing::info;
use trow_api_oci::cooldown::Response;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::kind;
use trow_raft_types::{Digest, Reference, RepoName, clock};

use super::delegate::Delegate;
use super::download::{ManifestDownloads, check_supported};
use super::freshness::{LastResponse, ReferenceStatus, RepoRules, Resolution, TagAction, decide};
use super::record::{NewRecord, Recorder};
use super::response_cache::ResponseCache;
use crate::cache::errors;
use crate::cache::local_manifests::recent::UpstreamManifest;
use crate::cache::local_manifests::{LocalManifests, RecordedTag};
use crate::cache::metrics::{ManifestMetrics, RefreshResult};
use crate::cache::single_flight::{Flight, SingleFlight};
use crate::cooldown::{Cooldowns, Hold};
use crate::moved_tag::MovedTag;
use crate::upstream::{ManifestInfo, Registries, UnavailableCause, UpstreamError};

/// The retry delay after an upstream failed to serve a manifest that its tag points to.
const INCONSISTENT_RETRY: Duration = Duration::from_secs(2);
/// How long a response is reused if its manifest is not cached. A HEAD must fail soon after a GET would, so that
/// clients try another mirror.
const UNCACHED_TTL: Duration = Duration::from_secs(5);
/// How long a response is reused while the tag can fall back to its previous image. An outage must be noticed before a
/// client starts to pull the incomplete one.
const FALLBACK_TTL: Duration = Duration::from_secs(2);
/// The percentage of `freshness` for which a response is trusted. It is randomized for each response, so that
/// tags refreshed together do not expire together.
const FRESHNESS_PERCENT: RangeInclusive<u8> = 80..=100;

/// Refreshes tags.
pub struct TagRefresh {
    registries: Registries,
    local: Arc<LocalManifests>,
    responses: Arc<ResponseCache>,
    recorder: Arc<Recorder>,
    downloads: Arc<ManifestDownloads>,
    meter: ManifestMetrics,
    cooldowns: Cooldowns,
    delegate: Delegate,
    in_flight: SingleFlight<(RepoName, Reference), Result<(), PullError>>,
}

/// The state of a reference before the upstream request.
struct PriorState {
    /// The recorded tag. It is read before the upstream request, so that a concurrent change is detected.
    tag: Option<RecordedTag>,
    memory: ReferenceStatus,
    requested_at: Instant,
    /// The same time on the clock that measures release ages.
    wall_time: u64,
    /// The longest minimum release age that applies to the tag anywhere.
    minimum: Option<Duration>,
}

impl PriorState {
    fn revision(&self) -> u64 {
        self.tag.map_or(0, |tag| tag.revision)
    }

    /// Fails with the last error while the upstream is in its backoff period.
    fn check_backoff(&self) -> Result<(), PullError> {
        match &self.memory.failure {
            Some(failure) if self.requested_at < failure.until => {
                let retry = failure.until.saturating_duration_since(self.requested_at);
                Err(failure.kind.error(failure.why.clone(), retry))
            }
            _ => Ok(()),
        }
    }
}

impl TagRefresh {
    /// Creates a refresher that resolves tags through the registries of `delegate`, and fetches manifests through
    /// `downloads`.
    pub fn new(
        delegate: Delegate,
        local: Arc<LocalManifests>,
        answers: Arc<ResponseCache>,
        recorder: Arc<Recorder>,
        downloads: Arc<ManifestDownloads>,
        meter: ManifestMetrics,
        cooldowns: Cooldowns,
    ) -> TagRefresh {
        let under_way = SingleFlight::default();
        TagRefresh {
            registries: delegate.registries.clone(),
            delegate,
            local,
            responses: answers,
            recorder,
            downloads,
            meter,
            cooldowns,
            in_flight: under_way,
        }
    }

    /// Joins the running refresh, or starts one. The result is stored in the response cache.
    pub fn refresh(
        self: &Arc<Self>,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Flight<Result<(), PullError>> {
        let (this, name, reference) = (Arc::clone(self), name.clone(), reference.clone());
        let key = (name.as_stored().clone(), reference.clone());
        self.in_flight.join(key, move || async move { this.refresh_now(&name, &reference).await })
    }

    /// Like [`Self::refresh`], for callers that do not wait for the result.
    pub fn refresh_in_background(self: &Arc<Self>, name: &UpstreamName, reference: &Reference) {
        // The request continues without a waiter.
        drop(self.refresh(name, reference));
    }

    /// Reads the recorded tag (`None` for a digest) and the upstream's last response.
    ///
    /// The order matters. The recorder writes the tag and then sets the response's revision, so this reads
    /// them in reverse. A response with a revision but no tag would be mistaken for a purged tag.
    pub fn lookup(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<(Option<RecordedTag>, ReferenceStatus), PullError> {
        if let Some((revision, _)) = self.cooldowns.policy().map_err(errors::from_state)? {
            self.responses.expire_before(revision);
        }
        let mut memory = self.responses.get(name.as_stored(), reference);
        let tag = match reference {
            Reference::Tag(tag) => self.local.tag(name.as_stored(), tag)?,
            Reference::Digest(_) => None,
        };
        // Only a response from after its cooldown confirms a release.
        if let Some(&Resolution::Held { digest, was_due }) = memory.valid(tag).map(|last| &last.resolution) {
            let hold =
                self.cooldowns.hold(name, reference, digest, clock::now()).map_err(errors::from_state)?;
            if hold.is_none_or(|hold| hold.is_due && !was_due) {
                memory.last_response = None;
            }
        }
        if let (Reference::Tag(name_of_tag), Some(recorded), Some(last)) =
            (reference, tag, &memory.last_response)
            && matches!(last.resolution, Resolution::Found { digest, .. } if digest == recorded.digest)
            && self.responses.now().saturating_duration_since(last.requested_at) >= FALLBACK_TTL
            && MovedTag::current(&self.local.state()?, name.as_stored(), name_of_tag)
                .map_err(errors::from_state)?
                .is_some_and(|moved| moved.value.previous.is_some())
        {
            memory.last_response = None;
        }
        Ok((tag, memory))
    }

    async fn refresh_now(&self, name: &UpstreamName, reference: &Reference) -> Result<(), PullError> {
        let rules = RepoRules::of(&self.registries, name)?;
        let (tag, memory) = self.lookup(name, reference)?;
        let minimum = self.cooldowns.longest_minimum(name, reference).map_err(errors::from_state)?;
        let before =
            PriorState { tag, memory, requested_at: self.responses.now(), wall_time: clock::now(), minimum };
        if !is_needed(&before, &rules)? && !self.must_confirm(name, &before)? {
            return Ok(());
        }
        let answered = match self.registries.manifest_info(name, reference).await {
            Ok(described) => self.handle_found(name, reference, described, &before).await,
            Err(UpstreamError::NotFound) => {
                let observed = self.observe(name, reference, None, &before).await;
                observed.map(|_| self.handle_not_found(name, reference, &before, rules.follow_deletes))
            }
            Err(error) => Err(error),
        };
        answered.map_err(|error| {
            if matches!(reference, Reference::Tag(_)) {
                self.meter.count_refresh(RefreshResult::Failed);
            }
            if error.is_egress() {
                self.delegate.refresh(name, reference);
            }
            self.responses.record_failure(name, reference, &error)
        })
    }

    /// Returns whether the last response is for an uncached manifest, and too old to be reused.
    fn must_confirm(&self, name: &UpstreamName, before: &PriorState) -> Result<bool, PullError> {
        let is_outdated = before.memory.valid(before.tag).is_some_and(|last| {
            let is_uncached = |digest| !self.local.has(name.as_stored(), digest);
            matches!(&last.resolution, Resolution::Found { digest, .. } if is_uncached(digest))
                && before.requested_at.saturating_duration_since(last.requested_at) >= UNCACHED_TTL
        });
        if is_outdated { before.check_backoff().map(|()| true) } else { Ok(false) }
    }

    /// Handles a response that resolves the reference to a manifest.
    async fn handle_found(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        described: ManifestInfo,
        before: &PriorState,
    ) -> Result<(), UpstreamError> {
        let ManifestInfo { digest, mut media_type, size, bytes } = described;
        check_supported(name, &media_type)?;
        self.downloads.check_repository(name, reference).await;
        if let Some(bytes) = bytes {
            self.downloads.keep(name, UpstreamManifest::parse(name, digest, &media_type, bytes)).await;
        }
        let was = match before.memory.valid(before.tag).map(|last| &last.resolution) {
            Some(Resolution::Found { digest, .. }) => Some(*digest),
            _ => before.tag.map(|tag| tag.digest),
        };
        // If the tag's old manifest is cached, download the new one before the response is used.
        let cached = was.filter(|was| self.local.has(name.as_stored(), was));
        let moved = cached.is_some_and(|cached| cached != digest);
        let is_needed = moved || before.minimum.is_some();
        if is_needed
            && !self.local.has(name.as_stored(), &digest)
            && self.fetch(name, &digest).await?.is_none()
        {
            return Ok(());
        }
        let hold = self.observe(name, reference, Some(digest), before).await?;
        if !kind::is_manifest_type(&media_type) {
            // The upstream did not send a manifest media type, but clients rely on it in a HEAD response.
            // Read it from the manifest.
            media_type = match self.local.get(name.as_stored(), &digest) {
                Ok(Some(here)) => here.media_type,
                _ => match self.fetch(name, &digest).await? {
                    Some(manifest) => manifest.media_type,
                    None => return Ok(()),
                },
            };
        }
        let percent = rand::rng().random_range(FRESHNESS_PERCENT);
        let answer = match &hold {
            Some(hold) => Resolution::Held { digest, was_due: hold.is_due },
            None => Resolution::Found { digest, media_type, size },
        };
        let revision = before.revision();
        let answer =
            LastResponse { resolution: answer, requested_at: before.requested_at, revision, percent };
        self.responses.record_response(name.as_stored(), reference, answer);
        let Reference::Tag(tag) = reference else { return Ok(()) };
        self.meter.count_refresh(if before.memory.held(before.tag).or(was) == Some(digest) {
            RefreshResult::Same
        } else {
            RefreshResult::Moved
        });
        if before.tag.is_none_or(|tag| tag.digest != digest) && self.local.has(name.as_stored(), &digest) {
            self.recorder
                .record(name, NewRecord { digest, tag: hold.is_none().then(|| (tag.clone(), revision)) });
        }
        Ok(())
    }

    /// Records the response for a tag with a minimum release age. Returns a hold if the tag must not advance to it.
    async fn observe(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        digest: Option<Digest>,
        before: &PriorState,
    ) -> Result<Option<Hold>, UpstreamError> {
        let failed = |cause| UpstreamError::Bad(errors::from_state(cause).to_string());
        let response =
            Response { reference: reference.clone(), digest, requested_at: before.wall_time, date: None };
        if before.minimum.is_some() || self.cooldowns.is_rollback(name, &response).map_err(failed)? {
            self.cooldowns.observe_briefly(name, response).await.map_err(failed)?;
        }
        digest.map_or(Ok(None), |digest| {
            self.cooldowns.hold(name, reference, digest, before.wall_time).map_err(failed)
        })
    }

    /// Downloads the manifest that the upstream resolved to. Returns `None` if this node is shutting down.
    async fn fetch(
        &self,
        name: &UpstreamName,
        digest: &Digest,
    ) -> Result<Option<UpstreamManifest>, UpstreamError> {
        let fetched = self.downloads.fetch(name, digest, false).outcome().await;
        fetched.transpose().map_err(|error| inconsistent_upstream(name, error))
    }

    /// Handles a "not found" response.
    fn handle_not_found(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        before: &PriorState,
        follow_deletes: bool,
    ) {
        let (answer, revision) = (Resolution::NotFound, before.revision());
        let answer = LastResponse {
            resolution: answer,
            requested_at: before.requested_at,
            revision,
            percent: *FRESHNESS_PERCENT.end(),
        };
        self.responses.record_response(name.as_stored(), reference, answer);
        let Reference::Tag(tag) = reference else { return };
        self.meter.count_refresh(RefreshResult::Gone);
        if let (Some(recorded), true) = (before.tag, follow_deletes) {
            info!(repo = %name, %tag, "deleting cached tag that the upstream deleted");
            self.recorder.delete_tag(name.as_stored(), tag, recorded.digest);
        }
    }
}

/// Returns whether the upstream must still be queried. Another refresh may have finished since the caller
/// checked.
fn is_needed(before: &PriorState, rules: &RepoRules) -> Result<bool, PullError> {
    match decide(before.tag, &before.memory, rules, before.requested_at) {
        TagAction::Serve { refresh: true, .. } | TagAction::Refresh { .. } => Ok(true),
        TagAction::Serve { stale: None, .. } | TagAction::Missing | TagAction::InCooldown(_) => Ok(false),
        // Only a stale response is available. Do not query an upstream that is in its backoff period.
        TagAction::Serve { .. } => before.check_backoff().map(|()| false),
        TagAction::Offline => Err(PullError::Offline),
        TagAction::Backoff { kind, why, retry } => Err(kind.error(why, retry)),
    }
}

/// Converts the error from an upstream that resolved a tag but then failed to serve its manifest.
fn inconsistent_upstream(name: &UpstreamName, error: PullError) -> UpstreamError {
    match error {
        PullError::Unavailable { why, retry } => {
            UpstreamError::Unavailable { why, retry, cause: UnavailableCause::Other }
        }
        PullError::Egress { why, retry } => {
            UpstreamError::Unavailable { why, retry, cause: UnavailableCause::Unreachable }
        }
        PullError::Bad(why) => UpstreamError::Bad(why),
        PullError::Denied(why) => UpstreamError::Denied(why),
        _ => {
            let why =
                format!("upstream {}: the tag points to a manifest that it does not serve", name.host());
            UpstreamError::Unavailable { why, retry: INCONSISTENT_RETRY, cause: UnavailableCause::Other }
        }
    }
}
