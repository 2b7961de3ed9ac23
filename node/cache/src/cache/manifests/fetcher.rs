//! The fetcher's side of a manifest request. It serves the cache, or queries the upstream for all nodes.

use std::sync::Arc;
use std::time::Duration;

use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference};

use crate::cache::anonymous_check::AnonymousChecks;
use crate::cache::errors;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::public::PublicContent;
use crate::cache::pulls::PullLog;
use crate::cache::refresh::download::ManifestDownloads;
use crate::cache::refresh::freshness::{RepoRules, Resolution, Stale, TagAction, decide};
use crate::cache::refresh::record::{NewRecord, Recorder};
use crate::cache::refresh::response_cache::ResponseCache;
use crate::cache::refresh::tag::TagRefresh;
use crate::cache::refresh::{CLIENT_TIMEOUT, RETRY};
use crate::cooldown::Cooldowns;
use crate::upstream::Registries;

/// How long to wait for the upstream when there is a cached manifest to fall back on.
pub(super) const REFRESH_WAIT: Duration = Duration::from_secs(2);

/// Serves manifest requests on behalf of all nodes.
#[derive(Clone)]
pub struct ManifestFetcher {
    pub registries: Registries,
    pub local: Arc<LocalManifests>,
    pub responses: Arc<ResponseCache>,
    pub recorder: Arc<Recorder>,
    pub downloads: Arc<ManifestDownloads>,
    pub tags: Arc<TagRefresh>,
    pub cooldowns: Cooldowns,
    pub pulls: Arc<PullLog>,
    pub public: PublicContent,
    pub checks: Arc<AnonymousChecks>,
}

#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub name: &'a UpstreamName,
    pub reference: &'a Reference,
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
            Reference::Tag(tag) => {
                let (pulled, cooldown) = self.apply_minimum(request, tag, self.by_tag(request).await).await?;
                Ok(PulledManifest {
                    cooldown,
                    ..self.fall_back(name, reference, head, &pulled)?.unwrap_or(pulled)
                })
            }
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
        Ok(Some(here.into_response(head)))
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
            return self.fetch(name, digest).await;
        }
        let memory = self.responses.get(name.as_stored(), reference);
        match decide(None, &memory, rules, self.responses.now()) {
            TagAction::Serve { .. } | TagAction::Refresh { .. } | TagAction::InCooldown(_) => {
                self.refresh_and_serve(request).await
            }
            TagAction::Missing => Err(PullError::NotFound),
            TagAction::Offline => Err(PullError::Offline),
            TagAction::Backoff { kind, why, retry } => Err(kind.error(why, retry)),
        }
    }

    async fn by_tag(&self, request: Request<'_>) -> Result<PulledManifest, PullError> {
        let Request { name, reference, head, rules } = request;
        let (recorded, memory) = self.tags.lookup(name, reference)?;
        match decide(recorded, &memory, rules, self.responses.now()) {
            // Docker Hub counts a GET as a pull, so a HEAD does not download the manifest.
            TagAction::Serve { digest, stale: None, .. }
                if head && !self.local.has(name.as_stored(), &digest) =>
            {
                self.refresh_and_serve(request).await
            }
            TagAction::Serve { digest, stale, refresh } => {
                if refresh {
                    self.tags.refresh_in_background(name, reference);
                }
                self.serve(request, &digest, stale).await
            }
            TagAction::Refresh { fallback: None } => self.refresh_and_serve(request).await,
            TagAction::Refresh { fallback: Some(digest) } => {
                self.refresh_or_serve_stale(request, &digest).await
            }
            TagAction::InCooldown(digest) => Err(self.cooldown_error(request, digest)),
            TagAction::Missing => Err(PullError::NotFound),
            TagAction::Offline => Err(PullError::Offline),
            TagAction::Backoff { kind, why, retry } => Err(kind.error(why, retry)),
        }
    }

    /// Waits for the upstream, but serves `cached` if the request fails or times out.
    async fn refresh_or_serve_stale(
        &self,
        request: Request<'_>,
        cached: &Digest,
    ) -> Result<PulledManifest, PullError> {
        let refresh = self.tags.refresh(request.name, request.reference);
        let (why, error) = match refresh.within(REFRESH_WAIT).await {
            Some(Ok(())) => return self.serve_last_response(request).await,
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
            (Err(_), None) => self.refresh_and_serve(request).await,
        }
    }

    /// Waits for the upstream, and serves its response.
    async fn refresh_and_serve(&self, request: Request<'_>) -> Result<PulledManifest, PullError> {
        let Request { name, reference, .. } = request;
        self.tags
            .refresh(name, reference)
            .within(CLIENT_TIMEOUT)
            .await
            .unwrap_or_else(|| Err(timeout_error(name)))?;
        self.serve_last_response(request).await
    }

    /// Serves the upstream's last response, unless a newer one has been recorded since.
    async fn serve_last_response(&self, request: Request<'_>) -> Result<PulledManifest, PullError> {
        let Request { name, reference, head, rules } = request;
        let (recorded, memory) = self.tags.lookup(name, reference)?;
        match (memory.valid(recorded).map(|last| &last.resolution), recorded) {
            (Some(Resolution::Found { digest, media_type, size }), _)
                if head && !self.local.has(name.as_stored(), digest) =>
            {
                // Registries may limit GETs but not HEADs. If the GET would fail, fail now, so that the
                // client tries another mirror.
                self.registries.check_rate_limit(name).map_err(errors::from_upstream)?;
                let (digest, media_type, size) = (*digest, media_type.clone(), *size);
                let index = self.local.applied()?;
                Ok(PulledManifest {
                    digest,
                    media_type,
                    size,
                    bytes: None,
                    index,
                    stale: None,
                    cooldown: None,
                })
            }
            (Some(Resolution::Found { digest, .. }), _) => self.serve(request, digest, None).await,
            (Some(Resolution::NotFound), Some(recorded)) if !rules.follow_deletes => {
                self.serve(request, &recorded.digest, Some(Stale::Deleted)).await
            }
            (Some(Resolution::NotFound), _) => Err(PullError::NotFound),
            (Some(Resolution::Held { digest, .. }), None) => Err(self.cooldown_error(request, *digest)),
            (Some(Resolution::Held { .. }) | None, Some(recorded)) => {
                self.serve(request, &recorded.digest, None).await
            }
            (None, None) => Err(timeout_error(name)),
        }
    }

    /// Serves the manifest `digest`, fetching it if it is not cached.
    pub(super) async fn serve(
        &self,
        request: Request<'_>,
        digest: &Digest,
        stale: Option<Stale>,
    ) -> Result<PulledManifest, PullError> {
        let Request { name, reference, head, .. } = request;
        let mut pulled = match self.local.get(name.as_stored(), digest)? {
            Some(here) => here.into_response(head),
            None if matches!(stale, None | Some(Stale::Deleted)) => self.fetch(name, digest).await?,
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
        pulled.stale = stale.map(|stale| stale_warning(name, stale));
        Ok(pulled)
    }

    /// Fetches a manifest from the upstream and waits for it.
    async fn fetch(&self, name: &UpstreamName, digest: &Digest) -> Result<PulledManifest, PullError> {
        let fetched = self.downloads.fetch(name, digest, true).within(CLIENT_TIMEOUT).await;
        let manifest = fetched.unwrap_or_else(|| Err(timeout_error(name)))?;
        let index = self.local.applied()?;
        let size = manifest.bytes.len() as u64;
        let (digest, media_type) = (manifest.digest, manifest.media_type);
        Ok(PulledManifest {
            digest,
            media_type,
            size,
            bytes: Some(manifest.bytes),
            index,
            stale: None,
            cooldown: None,
        })
    }
}

/// Returns the warning text for a stale response.
fn stale_warning(name: &UpstreamName, stale: Stale) -> String {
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
        None => timeout_error(name),
    }
}

pub(super) fn timeout_error(name: &UpstreamName) -> PullError {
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
