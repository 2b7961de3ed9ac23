//! Downloads manifests from the upstream by digest, once for all concurrent callers on this node.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::warn;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference, RepoName};

use super::freshness::{LastResponse, RepoRules, Resolution, TagAction, decide};
use super::record::{NewRecord, Recorder};
use super::response_cache::ResponseCache;
use crate::cache::anonymous_check::AnonymousChecks;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::local_manifests::recent::UpstreamManifest;
use crate::cache::public::PublicContent;
use crate::cache::single_flight::{Flight, SingleFlight};
use crate::upstream::{Manifest, Registries, UpstreamError};

/// How long a download waits to learn whether its manifest is public.
const CHECK_WAIT: Duration = Duration::from_secs(2);
/// How long the refresh of a tag waits for the check. It must leave time for the refresh itself.
const TAG_CHECK_WAIT: Duration = Duration::from_secs(1);

/// Downloads manifests. Concurrent callers share a download.
pub struct ManifestDownloads {
    registries: Registries,
    local: Arc<LocalManifests>,
    responses: Arc<ResponseCache>,
    recorder: Arc<Recorder>,
    public: PublicContent,
    checks: Arc<AnonymousChecks>,
    in_flight: SingleFlight<(RepoName, Digest), Result<UpstreamManifest, PullError>>,
}

impl ManifestDownloads {
    /// Creates a downloader that fetches from `registries` and caches the manifests in `local`.
    pub fn new(
        registries: Registries,
        local: Arc<LocalManifests>,
        answers: Arc<ResponseCache>,
        recorder: Arc<Recorder>,
        public: PublicContent,
        checks: Arc<AnonymousChecks>,
    ) -> ManifestDownloads {
        ManifestDownloads {
            registries,
            local,
            responses: answers,
            recorder,
            public,
            checks,
            in_flight: SingleFlight::default(),
        }
    }

    /// Joins the running download, or starts one. With `record`, a new download is recorded in the metadata
    /// store, together with the tags known to point to it.
    pub fn fetch(
        self: &Arc<Self>,
        name: &UpstreamName,
        digest: &Digest,
        record: bool,
    ) -> Flight<Result<UpstreamManifest, PullError>> {
        let (this, name, digest) = (Arc::clone(self), name.clone(), *digest);
        let key = (name.as_stored().clone(), digest);
        self.in_flight.join(key, move || async move {
            let fetched = this.fetch_now(&name, &digest).await;
            if record && fetched.is_ok() {
                this.record_with_tags(&name, &digest);
            }
            fetched
        })
    }

    async fn fetch_now(&self, name: &UpstreamName, digest: &Digest) -> Result<UpstreamManifest, PullError> {
        // Another download may have finished since the caller checked.
        if let Some(here) = self.local.get(name.as_stored(), digest)? {
            return Ok(UpstreamManifest {
                digest: here.digest,
                media_type: here.media_type,
                bytes: here.bytes,
                parsed: None,
                is_public: false,
            });
        }
        let (reference, asked_at) = (Reference::Digest(*digest), self.responses.now());
        let memory = self.responses.get(name.as_stored(), &reference);
        let rules = RepoRules::of(&self.registries, name)?;
        match decide(None, &memory, &rules, asked_at) {
            TagAction::Missing => return Err(PullError::NotFound),
            TagAction::Offline => return Err(PullError::Offline),
            TagAction::Backoff { kind, why, retry } => return Err(kind.error(why, retry)),
            TagAction::Serve { .. } | TagAction::Refresh { .. } | TagAction::InCooldown(_) => {}
        }
        let fetched = self.registries.manifest(name, &reference).await;
        match fetched.and_then(|fetched| validate(name, digest, fetched)) {
            Ok(fetched) => Ok(self
                .keep(name, UpstreamManifest::parse(name, *digest, &fetched.media_type, fetched.bytes))
                .await),
            Err(UpstreamError::NotFound) => {
                let answer = LastResponse {
                    resolution: Resolution::NotFound,
                    requested_at: asked_at,
                    revision: 0,
                    percent: 100,
                };
                self.responses.record_response(name.as_stored(), &reference, answer);
                Err(PullError::NotFound)
            }
            Err(error) => Err(self.responses.record_failure(name, &reference, &error)),
        }
    }

    /// Keeps a manifest that this node has just fetched from the upstream, and notes whether it is public.
    pub async fn keep(&self, name: &UpstreamName, mut manifest: UpstreamManifest) -> UpstreamManifest {
        let (digest, is_checked) = (manifest.digest, self.public.needs_check(name));
        manifest.is_public = match is_checked {
            true => matches!(
                self.checks.check(name, &Reference::Digest(digest)).within(CHECK_WAIT).await,
                Some(Ok(_))
            ),
            false => !self.registries.uses_credentials(name),
        };
        self.local.insert(name.as_stored(), manifest.clone());
        if is_checked && manifest.is_public {
            // The mark decides which cached blobs the image may use, so it should precede the client's requests for them.
            let _ = timeout(CHECK_WAIT, self.recorder.record_public(name, digest)).await;
        }
        manifest
    }

    /// Checks that a repository with public manifests is still public, after the upstream has resolved `reference`.
    pub async fn check_repository(&self, name: &UpstreamName, reference: &Reference) {
        if self.public.needs_check(name) && self.public.has_marks(name) {
            self.checks.check(name, reference).within(TAG_CHECK_WAIT).await;
        }
    }

    /// Records the manifest once for each tag that points to it, or untagged if there is none.
    fn record_with_tags(&self, name: &UpstreamName, digest: &Digest) {
        let tags = self.responses.tags_of(name.as_stored(), digest);
        if tags.is_empty() {
            self.recorder.record(name, NewRecord::manifest(*digest));
        }
        for tag in tags {
            self.recorder.record(name, NewRecord { digest: *digest, tag: Some(tag) });
        }
    }
}

fn validate(name: &UpstreamName, digest: &Digest, fetched: Manifest) -> Result<Manifest, UpstreamError> {
    check_supported(name, &fetched.media_type)?;
    if fetched.digest == *digest {
        return Ok(fetched);
    }
    let why = format!("upstream {}: returned manifest {} instead of {digest}", name.host(), fetched.digest);
    Err(UpstreamError::Bad(why))
}

/// Rejects Docker schema version 1, a signed format that current clients do not read.
pub fn check_supported(name: &UpstreamName, media_type: &str) -> Result<(), UpstreamError> {
    const FIRST: &str = "application/vnd.docker.distribution.manifest.v1+";
    if !media_type.starts_with(FIRST) {
        return Ok(());
    }
    let why = format!(
        "upstream {}: {} uses Docker schema version 1, which is not supported; rebuild the image or push it again",
        name.host(),
        name.repo()
    );
    warn!(repo = %name, media_type, "rejected upstream manifest with Docker schema version 1");
    Err(UpstreamError::Bad(why))
}
