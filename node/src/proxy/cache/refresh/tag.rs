//! Refreshes a tag: asks the upstream which manifest it points to. Concurrent callers share one request.
//!
//! The upstream gets a HEAD. If the tag has moved, the new manifest is downloaded before the answer is used,
//! so that there is always something to serve. A digest that is not cached is looked up in the same way.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::Rng as _;
use tracing::info;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::kind;
use trow_raft_types::{Digest, Reference, RepoName};

use super::download::{ManifestDownloads, supported};
use super::freshness::{Answer, LastAnswer, Memory, RepoRules, TagAction, decide};
use super::last_answers::LastAnswers;
use super::record::{NewRecord, Recorder};
use crate::proxy::cache::local_manifests::recent::UpstreamManifest;
use crate::proxy::cache::local_manifests::{LocalManifests, RecordedTag};
use crate::proxy::cache::meter::{Checked, Meter};
use crate::proxy::cache::single_flight::{Flight, SingleFlight};
use crate::proxy::upstream::{ManifestInfo, Registries, UpstreamError};

/// When to ask again after an upstream contradicted itself.
const CONTRADICTED: Duration = Duration::from_secs(2);
/// The share of `freshness` for which an answer counts. It is drawn anew each time, so that tags which were asked about
/// together are not all asked about again at once.
const FRESHNESS_PERCENT: RangeInclusive<u8> = 80..=100;

/// Refreshes tags.
pub struct TagRefresh {
    registries: Registries,
    local: Arc<LocalManifests>,
    answers: Arc<LastAnswers>,
    recorder: Arc<Recorder>,
    downloads: Arc<ManifestDownloads>,
    meter: Meter,
    under_way: SingleFlight<(RepoName, Reference), Result<(), PullError>>,
}

/// What was known of the reference before its upstream was asked.
struct Before {
    /// The tag in the state. It is read before the upstream request, so that a concurrent change is noticed.
    tag: Option<RecordedTag>,
    memory: Memory,
    asked_at: Instant,
}

impl Before {
    fn revision(&self) -> u64 {
        self.tag.map_or(0, |tag| tag.revision)
    }
}

impl TagRefresh {
    /// Asks `registries` about tags, and gets their manifests from `downloads`.
    pub fn new(
        registries: Registries,
        local: Arc<LocalManifests>,
        answers: Arc<LastAnswers>,
        recorder: Arc<Recorder>,
        downloads: Arc<ManifestDownloads>,
        meter: Meter,
    ) -> TagRefresh {
        let under_way = SingleFlight::default();
        TagRefresh { registries, local, answers, recorder, downloads, meter, under_way }
    }

    /// Joins the running refresh, or starts one. Its result is stored in the last answers.
    pub fn refresh(
        self: &Arc<Self>,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Flight<Result<(), PullError>> {
        let (this, name, reference) = (Arc::clone(self), name.clone(), reference.clone());
        let key = (name.as_stored().clone(), reference.clone());
        self.under_way.join(key, move || async move { this.refresh_now(&name, &reference).await })
    }

    /// As [`Self::refresh`], for those who need not wait for it.
    pub fn refresh_in_background(self: &Arc<Self>, name: &UpstreamName, reference: &Reference) {
        // The request goes on although nobody waits for its outcome.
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
    ) -> Result<(Option<RecordedTag>, Memory), PullError> {
        let memory = self.answers.get(name.as_stored(), reference);
        let tag = match reference {
            Reference::Tag(tag) => self.local.tag(name.as_stored(), tag)?,
            Reference::Digest(_) => None,
        };
        Ok((tag, memory))
    }

    async fn refresh_now(&self, name: &UpstreamName, reference: &Reference) -> Result<(), PullError> {
        let rules = RepoRules::of(&self.registries, name)?;
        let (tag, memory) = self.lookup(name, reference)?;
        let before = Before { tag, memory, asked_at: self.answers.now() };
        if !is_needed(&before, &rules)? {
            return Ok(());
        }
        let answered = match self.registries.describe(name, reference).await {
            Ok(described) => self.described(name, reference, described, &before).await,
            Err(UpstreamError::NotFound) => {
                self.gone(name, reference, &before, rules.follow_deletes);
                Ok(())
            }
            Err(error) => Err(error),
        };
        answered.map_err(|error| {
            if matches!(reference, Reference::Tag(_)) {
                self.meter.checked(Checked::Failed);
            }
            self.answers.failed(name, reference, &error)
        })
    }

    /// The upstream said what it is.
    async fn described(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        described: ManifestInfo,
        before: &Before,
    ) -> Result<(), UpstreamError> {
        let ManifestInfo { digest, mut media_type, size, bytes } = described;
        supported(name, &media_type)?;
        if let Some(bytes) = bytes {
            self.local.keep(name.as_stored(), UpstreamManifest::read(name, digest, &media_type, bytes));
        }
        let was = match before.memory.valid(before.tag).map(|last| &last.answer) {
            Some(Answer::Is { digest, .. }) => Some(*digest),
            _ => before.tag.map(|tag| tag.digest),
        };
        // If the tag's old manifest is cached, download the new one before the answer is used.
        let cached = was.filter(|was| self.local.has(name.as_stored(), was));
        let moved = cached.is_some_and(|cached| cached != digest);
        if moved && !self.local.has(name.as_stored(), &digest) && self.fetched(name, &digest).await?.is_none()
        {
            return Ok(());
        }
        if !kind::is_manifest_type(&media_type) {
            // The upstream's type is no manifest type, but clients rely on it in a HEAD. Read it from the
            // manifest.
            media_type = match self.local.get(name.as_stored(), &digest) {
                Ok(Some(here)) => here.media_type,
                _ => match self.fetched(name, &digest).await? {
                    Some(manifest) => manifest.media_type,
                    None => return Ok(()),
                },
            };
        }
        let percent = rand::rng().random_range(FRESHNESS_PERCENT);
        let (answer, revision) = (Answer::Is { digest, media_type, size }, before.revision());
        let answer = LastAnswer { answer, asked_at: before.asked_at, revision, percent };
        self.answers.answered(name.as_stored(), reference, answer);
        let Reference::Tag(tag) = reference else { return Ok(()) };
        self.meter.checked(if was == Some(digest) { Checked::Same } else { Checked::Moved });
        if before.tag.is_none_or(|tag| tag.digest != digest) && self.local.has(name.as_stored(), &digest) {
            self.recorder.record(name, NewRecord { digest, tag: Some((tag.clone(), revision)) });
        }
        Ok(())
    }

    /// Downloads the manifest that the upstream named. `None` if this node is shutting down.
    async fn fetched(
        &self,
        name: &UpstreamName,
        digest: &Digest,
    ) -> Result<Option<UpstreamManifest>, UpstreamError> {
        let fetched = self.downloads.fetch(name, digest, false).outcome().await;
        fetched.transpose().map_err(|error| contradicted(name, error))
    }

    /// The upstream does not have it, or no longer.
    fn gone(&self, name: &UpstreamName, reference: &Reference, before: &Before, follow_deletes: bool) {
        let (answer, revision) = (Answer::Gone, before.revision());
        let answer =
            LastAnswer { answer, asked_at: before.asked_at, revision, percent: *FRESHNESS_PERCENT.end() };
        self.answers.answered(name.as_stored(), reference, answer);
        let Reference::Tag(tag) = reference else { return };
        self.meter.checked(Checked::Gone);
        if let (Some(recorded), true) = (before.tag, follow_deletes) {
            info!(repo = %name, %tag, "deleting cached tag that the upstream deleted");
            self.recorder.delete_tag(name.as_stored(), tag, recorded.digest);
        }
    }
}

/// Whether the upstream still has to be asked. Another refresh may have finished since the caller checked.
fn is_needed(before: &Before, rules: &RepoRules) -> Result<bool, PullError> {
    match decide(before.tag, &before.memory, rules, before.asked_at) {
        TagAction::Serve { refresh: true, .. } | TagAction::Ask { .. } => Ok(true),
        TagAction::Serve { stale: None, .. } | TagAction::Missing => Ok(false),
        // Only an old answer is there. If the upstream failed a moment ago, it is not asked again.
        TagAction::Serve { .. } => match &before.memory.failure {
            Some(failure) if before.asked_at < failure.until => {
                let retry = failure.until.saturating_duration_since(before.asked_at);
                Err(failure.kind.error(failure.why.clone(), retry))
            }
            _ => Ok(false),
        },
        TagAction::Offline => Err(PullError::Offline),
        TagAction::Down { kind, why, retry } => Err(kind.error(why, retry)),
    }
}

/// The upstream named a manifest and then failed to serve it.
fn contradicted(name: &UpstreamName, error: PullError) -> UpstreamError {
    match error {
        PullError::Unavailable { why, retry } => UpstreamError::Unavailable { why, retry },
        PullError::Bad(why) => UpstreamError::Bad(why),
        PullError::Denied(why) => UpstreamError::Denied(why),
        _ => {
            let why =
                format!("upstream {}: the tag points to a manifest that it does not serve", name.host());
            UpstreamError::Unavailable { why, retry: CONTRADICTED }
        }
    }
}
