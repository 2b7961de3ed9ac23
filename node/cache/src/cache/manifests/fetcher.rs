//! The fetcher's side of a manifest request. It serves the cache, or queries the upstream for all nodes.

use std::sync::Arc;
use std::time::Duration;

use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference};

use crate::cache::errors;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::refresh::download::ManifestDownloads;
use crate::cache::refresh::freshness::{Answer, RepoRules, Stale, TagAction, decide};
use crate::cache::refresh::last_answers::LastAnswers;
use crate::cache::refresh::record::{NewRecord, Recorder};
use crate::cache::refresh::tag::TagRefresh;
use crate::cache::refresh::{RETRY, WAIT};
use crate::upstream::Registries;

/// How long to wait for the upstream when there is a cached manifest to fall back on.
const REFRESH_WAIT: Duration = Duration::from_secs(2);

/// Serves manifest requests on behalf of all nodes.
pub struct ManifestFetcher {
    pub registries: Registries,
    pub local: Arc<LocalManifests>,
    pub answers: Arc<LastAnswers>,
    pub recorder: Arc<Recorder>,
    pub downloads: Arc<ManifestDownloads>,
    pub tags: Arc<TagRefresh>,
}

#[derive(Clone, Copy)]
struct Request<'a> {
    name: &'a UpstreamName,
    reference: &'a Reference,
    /// Whether to omit the body.
    head: bool,
    rules: &'a RepoRules,
}

impl ManifestFetcher {
    /// Returns a manifest, omitting its body if `head` is set.
    pub async fn manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<PulledManifest, PullError> {
        let rules = &RepoRules::of(&self.registries, name)?;
        let request = Request { name, reference, head, rules };
        match reference {
            Reference::Digest(digest) => self.by_digest(request, digest).await,
            Reference::Tag(_) => self.by_tag(request).await,
        }
    }

    /// Returns a locally available manifest by digest. If it is missing from the metadata store, because it was
    /// purged or recording failed, it is recorded now.
    pub fn local(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        head: bool,
    ) -> Result<Option<PulledManifest>, PullError> {
        let Some(here) = self.local.get(name.as_stored(), digest)? else { return Ok(None) };
        if here.recorded.is_none() {
            self.recorder.record(name, NewRecord::manifest(*digest));
        }
        Ok(Some(here.into_answer(head)))
    }

    async fn by_digest(&self, request: Request<'_>, digest: &Digest) -> Result<PulledManifest, PullError> {
        let Request { name, reference, head, rules } = request;
        if let Some(here) = self.local(name, digest, head)? {
            return Ok(here);
        }
        if rules.offline {
            return Err(PullError::Offline);
        }
        if !head {
            return self.fetched(name, digest).await;
        }
        let memory = self.answers.get(name.as_stored(), reference);
        match decide(None, &memory, rules, self.answers.now()) {
            TagAction::Serve { stale: None, .. } => self.serve(request, digest, None).await,
            TagAction::Serve { .. } | TagAction::Ask { .. } => self.refreshed(request).await,
            TagAction::Missing => Err(PullError::NotFound),
            TagAction::Offline => Err(PullError::Offline),
            TagAction::Down { kind, why, retry } => Err(kind.error(why, retry)),
        }
    }

    async fn by_tag(&self, request: Request<'_>) -> Result<PulledManifest, PullError> {
        let Request { name, reference, rules, .. } = request;
        let (recorded, memory) = self.tags.lookup(name, reference)?;
        match decide(recorded, &memory, rules, self.answers.now()) {
            TagAction::Serve { digest, stale, refresh } => {
                if refresh {
                    self.tags.refresh_in_background(name, reference);
                }
                self.serve(request, &digest, stale).await
            }
            TagAction::Ask { instead: None } => self.refreshed(request).await,
            TagAction::Ask { instead: Some(digest) } => self.refreshed_or(request, &digest).await,
            TagAction::Missing => Err(PullError::NotFound),
            TagAction::Offline => Err(PullError::Offline),
            TagAction::Down { kind, why, retry } => Err(kind.error(why, retry)),
        }
    }

    /// Waits for the upstream, but serves `cached` if the request fails or times out.
    async fn refreshed_or(&self, request: Request<'_>, cached: &Digest) -> Result<PulledManifest, PullError> {
        let refresh = self.tags.refresh(request.name, request.reference);
        let (why, error) = match refresh.within(REFRESH_WAIT).await {
            Some(Ok(())) => return self.answered(request).await,
            Some(Err(error)) => (error.to_string(), Some(error)),
            None => {
                let wait = REFRESH_WAIT.as_secs();
                (format!("upstream {}: timed out after {wait} s", request.name.host()), None)
            }
        };
        match (self.serve(request, cached, Some(Stale::Failed(why))).await, error) {
            (Ok(pulled), _) => Ok(pulled),
            (Err(_), Some(error)) => Err(error),
            // Nothing cached can be served, so keep waiting for the upstream.
            (Err(_), None) => self.refreshed(request).await,
        }
    }

    /// Waits for the upstream, and serves its response.
    async fn refreshed(&self, request: Request<'_>) -> Result<PulledManifest, PullError> {
        let Request { name, reference, .. } = request;
        self.tags.refresh(name, reference).within(WAIT).await.unwrap_or_else(|| Err(slow(name)))?;
        self.answered(request).await
    }

    /// Serves the upstream's last response, unless a newer one has been recorded since.
    async fn answered(&self, request: Request<'_>) -> Result<PulledManifest, PullError> {
        let Request { name, reference, head, rules } = request;
        let (recorded, memory) = self.tags.lookup(name, reference)?;
        match (memory.valid(recorded).map(|last| &last.answer), recorded) {
            (Some(Answer::Is { digest, media_type, size }), _)
                if head && !self.local.has(name.as_stored(), digest) =>
            {
                // Registries may limit GETs but not HEADs. If the GET would fail, fail now, so that the
                // client tries another mirror.
                self.registries.may_fetch(name).map_err(errors::from_upstream)?;
                let (digest, media_type, size) = (*digest, media_type.clone(), *size);
                let index = self.local.applied()?;
                Ok(PulledManifest { digest, media_type, size, bytes: None, index, stale: None })
            }
            (Some(Answer::Is { digest, .. }), _) => self.serve(request, digest, None).await,
            (Some(Answer::Gone), Some(recorded)) if !rules.follow_deletes => {
                self.serve(request, &recorded.digest, Some(Stale::Deleted)).await
            }
            (Some(Answer::Gone), _) => Err(PullError::NotFound),
            (None, Some(recorded)) => self.serve(request, &recorded.digest, None).await,
            (None, None) => Err(slow(name)),
        }
    }

    /// Serves the manifest `digest`, fetching it if it is not cached. It is also fetched for a HEAD, which must
    /// not succeed where a GET would fail.
    async fn serve(
        &self,
        request: Request<'_>,
        digest: &Digest,
        stale: Option<Stale>,
    ) -> Result<PulledManifest, PullError> {
        let Request { name, reference, head, .. } = request;
        let mut pulled = match self.local.get(name.as_stored(), digest)? {
            Some(here) => here.into_answer(head),
            None if matches!(stale, None | Some(Stale::Deleted)) => self.fetched(name, digest).await?,
            None => return Err(not_cached(name, stale)),
        };
        pulled.bytes = pulled.bytes.filter(|_| !head);
        if let Reference::Tag(tag) = reference {
            let state = self.local.state()?;
            let recorded = state.tag(name.as_stored(), tag).map_err(errors::from_state)?;
            pulled.index = match recorded.filter(|recorded| recorded.digest == *digest) {
                Some(recorded) => recorded.revision,
                None => state.applied().map_err(errors::from_state)?,
            };
        }
        pulled.stale = stale.map(|stale| in_words(name, stale));
        Ok(pulled)
    }

    /// Fetches a manifest from the upstream and waits for it.
    async fn fetched(&self, name: &UpstreamName, digest: &Digest) -> Result<PulledManifest, PullError> {
        let fetched = self.downloads.fetch(name, digest, true).within(WAIT).await;
        let manifest = fetched.unwrap_or_else(|| Err(slow(name)))?;
        let index = self.local.applied()?;
        let size = manifest.bytes.len() as u64;
        let (digest, media_type) = (manifest.digest, manifest.media_type);
        Ok(PulledManifest { digest, media_type, size, bytes: Some(manifest.bytes), index, stale: None })
    }
}

/// Returns the warning text for a stale response.
fn in_words(name: &UpstreamName, stale: Stale) -> String {
    match stale {
        Stale::Offline => format!("upstream {}: {OFFLINE}", name.host()),
        Stale::Deleted => format!("upstream {}: {DELETED}", name.host()),
        Stale::Failed(why) => why,
    }
}

/// Returns the error for a manifest that is not cached while the upstream cannot be queried.
fn not_cached(name: &UpstreamName, stale: Option<Stale>) -> PullError {
    match stale {
        Some(Stale::Offline) => PullError::Offline,
        Some(Stale::Failed(why)) => PullError::Unavailable { why, retry: RETRY },
        Some(Stale::Deleted) => PullError::NotFound,
        None => slow(name),
    }
}

fn slow(name: &UpstreamName) -> PullError {
    let why = format!("upstream {}: no response yet", name.host());
    PullError::Unavailable { why, retry: RETRY }
}

// Peers of other versions match these texts, so they must not be reworded.
const OFFLINE: &str = "not asked, upstream.offline = true";
const DELETED: &str = "it is not there any more";

/// Returns whether a response is stale because the upstream failed. Nodes exchange the reason only as text.
pub(in crate::cache) fn is_outage(stale: &str) -> bool {
    !stale.ends_with(OFFLINE) && !stale.ends_with(DELETED)
}
