//! Downloads manifests from the upstream by digest, once for all concurrent callers on this node.

use std::sync::Arc;

use tracing::warn;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference, RepoName};

use super::freshness::{Answer, LastAnswer, RepoRules, TagAction, decide};
use super::last_answers::LastAnswers;
use super::record::{NewRecord, Recorder};
use crate::cache::local_manifests::LocalManifests;
use crate::cache::local_manifests::recent::UpstreamManifest;
use crate::cache::single_flight::{Flight, SingleFlight};
use crate::upstream::{Manifest, Registries, UpstreamError};

/// Downloads manifests. Concurrent callers share a download.
pub struct ManifestDownloads {
    registries: Registries,
    local: Arc<LocalManifests>,
    answers: Arc<LastAnswers>,
    recorder: Arc<Recorder>,
    under_way: SingleFlight<(RepoName, Digest), Result<UpstreamManifest, PullError>>,
}

impl ManifestDownloads {
    /// Creates a downloader that fetches from `registries` and caches the manifests in `local`.
    pub fn new(
        registries: Registries,
        local: Arc<LocalManifests>,
        answers: Arc<LastAnswers>,
        recorder: Arc<Recorder>,
    ) -> ManifestDownloads {
        ManifestDownloads { registries, local, answers, recorder, under_way: SingleFlight::default() }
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
        self.under_way.join(key, move || async move {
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
            });
        }
        let (reference, asked_at) = (Reference::Digest(*digest), self.answers.now());
        let memory = self.answers.get(name.as_stored(), &reference);
        let rules = RepoRules::of(&self.registries, name)?;
        match decide(None, &memory, &rules, asked_at) {
            TagAction::Missing => return Err(PullError::NotFound),
            TagAction::Offline => return Err(PullError::Offline),
            TagAction::Down { kind, why, retry } => return Err(kind.error(why, retry)),
            TagAction::Serve { .. } | TagAction::Ask { .. } => {}
        }
        let fetched = self.registries.manifest(name, &reference).await;
        match fetched.and_then(|fetched| checked(name, digest, fetched)) {
            Ok(fetched) => {
                let manifest = UpstreamManifest::read(name, *digest, &fetched.media_type, fetched.bytes);
                self.local.keep(name.as_stored(), manifest.clone());
                Ok(manifest)
            }
            Err(UpstreamError::NotFound) => {
                let answer = LastAnswer { answer: Answer::Gone, asked_at, revision: 0, percent: 100 };
                self.answers.answered(name.as_stored(), &reference, answer);
                Err(PullError::NotFound)
            }
            Err(error) => Err(self.answers.failed(name, &reference, &error)),
        }
    }

    /// Records the manifest once for each tag that points to it, or untagged if there is none.
    fn record_with_tags(&self, name: &UpstreamName, digest: &Digest) {
        let tags = self.answers.tags_of(name.as_stored(), digest);
        if tags.is_empty() {
            self.recorder.record(name, NewRecord::manifest(*digest));
        }
        for tag in tags {
            self.recorder.record(name, NewRecord { digest: *digest, tag: Some(tag) });
        }
    }
}

fn checked(name: &UpstreamName, digest: &Digest, fetched: Manifest) -> Result<Manifest, UpstreamError> {
    supported(name, &fetched.media_type)?;
    if fetched.digest == *digest {
        return Ok(fetched);
    }
    let why = format!("upstream {}: returned manifest {} instead of {digest}", name.host(), fetched.digest);
    Err(UpstreamError::Bad(why))
}

/// Rejects Docker schema version 1, a signed format that current clients do not read.
pub fn supported(name: &UpstreamName, media_type: &str) -> Result<(), UpstreamError> {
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
