//! Serves manifests from upstream registries.
//!
//! A locally available manifest is served immediately by digest. All other requests go to the repository's
//! [`fetcher`], which may be this node. Only the fetcher decides whether to contact the upstream, so the whole
//! cluster makes one request.
//!
//! Manifests from other nodes are verified against their digest. A response for a tag that may be outdated is
//! marked as stale. The API, not this module, authorizes callers.

mod fallback;
mod fetcher;
mod held_back;
mod public_only;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prometheus_client::registry::Registry;
use tokio::sync::broadcast;
use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::{Fault, ManifestRequest, ManifestResponse};
use trow_raft_types::{Digest, Reference, RepoName};

use super::anonymous_check::AnonymousChecks;
use super::errors;
use super::failover::{Failover, check_can_fetch};
use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use super::local_manifests::recent::UpstreamManifest;
use super::metrics::ManifestMetrics;
use super::public::PublicContent;
use super::pulls::PullLog;
use super::refresh::delegate::Delegate;
use super::refresh::download::ManifestDownloads;
use super::refresh::freshness::check_allowed;
use super::refresh::record::{Recorder, TagMove};
use super::refresh::response_cache::{self, Clock, ResponseCache};
use super::refresh::tag::TagRefresh;
use super::refresh::{CLIENT_TIMEOUT, RETRY};
use crate::cooldown::Cooldowns;
use crate::expiry::UsageRecorder;
use crate::upstream::Registries;
pub(super) use fallback::{has_client_pulled, may_have_bypassed};
use fetcher::ManifestFetcher;
pub(super) use fetcher::is_outage;

/// For how long a revalidation reuses the upstream's response, so that the Pods of one rollout share it.
const REVALIDATION_TTL: Duration = Duration::from_secs(2);

/// The service for upstream manifests. Clones share the same state.
#[derive(Clone)]
pub struct Manifests {
    registries: Registries,
    ring: FetcherRing,
    peers: PeerBlobs,
    local: Arc<LocalManifests>,
    /// Used when this node is the fetcher.
    fetcher: ManifestFetcher,
    usage: UsageRecorder,
    meter: ManifestMetrics,
    /// Whether the callers get only the public images of private repositories.
    is_public_only: bool,
    /// Whether a tag's TTL is [`REVALIDATION_TTL`].
    revalidates: bool,
}

/// The dependencies of [`Manifests`].
pub struct Parts {
    /// The client for upstream registries.
    pub registries: Registries,
    /// The ring that selects fetchers.
    pub ring: FetcherRing,
    /// The client for other nodes.
    pub peers: PeerBlobs,
    /// The cluster's metadata.
    pub cluster_state: ClusterState,
    /// This node's cached manifests.
    pub local: Arc<LocalManifests>,
    /// Holds tags back for the minimum release age.
    pub cooldowns: Cooldowns,
    /// The public content of private repositories.
    pub public: PublicContent,
    /// The time source.
    pub clock: Clock,
}

impl Manifests {
    /// Creates the service. Must be called within a Tokio runtime.
    pub fn new(parts: Parts) -> Manifests {
        let Parts { registries, ring, peers, cluster_state, local, cooldowns, public, clock } = parts;
        let checks = Arc::new(AnonymousChecks::new(
            registries.clone(),
            cluster_state.clone(),
            public.clone(),
            clock.clone(),
        ));
        let meter = ManifestMetrics::default();
        let answers = Arc::new(ResponseCache::new(response_cache::LIMIT, clock));
        let recorder = Recorder::new(cluster_state.clone(), local.clone(), answers.clone(), meter.clone());
        let recorder = Arc::new(recorder);
        let downloads = ManifestDownloads::new(
            registries.clone(),
            local.clone(),
            answers.clone(),
            recorder.clone(),
            public.clone(),
            checks.clone(),
        );
        let downloads = Arc::new(downloads);
        let tags = Arc::new(TagRefresh::new(
            Delegate { registries: registries.clone(), ring: ring.clone(), peers: peers.clone() },
            local.clone(),
            answers.clone(),
            recorder.clone(),
            downloads.clone(),
            meter.clone(),
            cooldowns.clone(),
        ));
        let (registry, here) = (registries.clone(), local.clone());
        let fetcher = ManifestFetcher {
            registries: registry,
            local: here,
            pulls: Arc::new(PullLog::new(local.clone(), answers.clone())),
            responses: answers,
            recorder,
            downloads,
            tags,
            cooldowns,
            public,
            checks,
        };
        let usage = UsageRecorder::new(cluster_state);
        Manifests {
            registries,
            ring,
            peers,
            local,
            fetcher,
            usage,
            meter,
            is_public_only: false,
            revalidates: false,
        }
    }

    /// Returns a handle that serves only public manifests, for the repositories to which [`PublicContent::applies`].
    pub fn public_only(&self) -> Manifests {
        Manifests { is_public_only: true, ..self.clone() }
    }

    /// Returns a handle that queries the upstream for a tag even within its TTL.
    pub fn revalidating(&self) -> Manifests {
        Manifests { revalidates: true, ..self.clone() }
    }

    /// Marks a cached manifest as public, and returns whether that succeeded.
    pub async fn record_public(&self, name: &UpstreamName, digest: Digest) -> bool {
        self.fetcher.recorder.record_public(name, digest).await
    }

    /// Marks a cached manifest as public, if it lacks the mark and the upstream serves it anonymously.
    pub async fn recheck(&self, name: &UpstreamName, digest: Digest) {
        let public = &self.fetcher.public;
        if public.applies(name) && public.is_private_manifest(name, &digest) {
            // An error leaves it private.
            drop(self.public_only().through_fetcher(name, &Reference::Digest(digest), true).await);
        }
    }

    /// Registers the metrics of manifests.
    pub fn register(&self, registry: &mut Registry) {
        self.meter.register(registry);
    }

    /// Returns what clients have pulled from this node's repositories.
    pub fn pulls(&self) -> &Arc<PullLog> {
        &self.fetcher.pulls
    }

    /// Returns a receiver for the tags that this node moves from now on.
    pub fn moves(&self) -> broadcast::Receiver<TagMove> {
        self.fetcher.recorder.subscribe()
    }

    /// Caches a manifest without counting a pull, and returns its digest.
    ///
    /// # Errors
    /// See [`PullError`].
    pub async fn prefetch(&self, name: &UpstreamName, reference: &Reference) -> Result<Digest, PullError> {
        Ok(self.through_fetcher(name, reference, false).await?.digest)
    }

    /// Returns a manifest, omitting its body if `head` is set.
    ///
    /// # Errors
    /// See [`PullError`].
    pub async fn manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<PulledManifest, PullError> {
        let pulled = self.uncounted(name, reference, head).await?;
        self.usage.record(name.as_stored(), &pulled.digest);
        Ok(pulled)
    }

    /// Like [`Manifests::manifest`], but does not postpone the manifest's expiry.
    ///
    /// # Errors
    /// See [`PullError`].
    pub async fn uncounted(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<PulledManifest, PullError> {
        check_allowed(&self.registries, name)?;
        let here = match reference {
            Reference::Digest(digest)
                if self.is_public_only && self.fetcher.public.is_private_manifest(name, digest) =>
            {
                None
            }
            Reference::Digest(digest) => self.fetcher.local(name, digest, head)?,
            Reference::Tag(_) => None,
        };
        let pulled = match here {
            Some(here) => Ok(here),
            None => self.through_fetcher(name, reference, head).await,
        };
        self.meter.count_response(&pulled);
        pulled
    }

    /// Requests the manifest from the fetcher, failing over to the next one and finally to this node.
    async fn through_fetcher(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<PulledManifest, PullError> {
        let begun = Instant::now();
        let mut failover = Failover::new(&self.ring, &self.registries, name, name.as_stored().to_string());
        loop {
            let Some(node) = failover.next()? else {
                match self.fetch_here(name, reference, head, self.is_public_only, self.revalidates).await {
                    Ok(pulled) => return Ok(pulled),
                    Err(error) => failover.failed_here(error)?,
                }
                continue;
            };
            let left = CLIENT_TIMEOUT.saturating_sub(begun.elapsed());
            if left.is_zero() {
                let why = format!("upstream {}: the node that fetches from it is unreachable", name.host());
                return Err(PullError::Unavailable { why, retry: RETRY });
            }
            let have = self.cached_digest(name.as_stored(), reference, head)?;
            let (repo, for_user) =
                (name.as_stored().clone(), !self.is_public_only && self.registries.is_private(name));
            let question = ManifestRequest {
                repo,
                reference: reference.clone().into(),
                head,
                have,
                for_user,
                revalidate: self.revalidates,
            };
            match self.peers.manifest(node, left, &question).await {
                Ok((told, bytes)) => match self.accept(name, told, bytes, head)? {
                    Some(pulled) => return Ok(pulled),
                    None => failover.skip(node),
                },
                Err(error) => failover.failed_on(node, error)?,
            }
        }
    }

    async fn fetch_here(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
        is_public_only: bool,
        revalidate: bool,
    ) -> Result<PulledManifest, PullError> {
        if revalidate {
            self.fetcher.responses.expire(name.as_stored(), reference, REVALIDATION_TTL);
        }
        match is_public_only {
            true => Box::pin(self.fetcher.public_manifest(name, reference, head)).await,
            false => self.fetcher.manifest(name, reference, head).await,
        }
    }

    /// Returns the digest of the tag's locally cached manifest, whose body the fetcher need not send again.
    fn cached_digest(
        &self,
        repo: &RepoName,
        reference: &Reference,
        head: bool,
    ) -> Result<Option<Digest>, PullError> {
        let Reference::Tag(tag) = reference else { return Ok(None) };
        if head {
            return Ok(None);
        }
        let Some(recorded) = self.local.tag(repo, tag)? else { return Ok(None) };
        Ok(self.local.get(repo, &recorded.digest)?.map(|here| here.digest))
    }

    /// Processes a fetcher's response, whose digest has been verified. Returns `None` if the fetcher omitted the
    /// body because this node had it, and it has since been removed.
    fn accept(
        &self,
        name: &UpstreamName,
        told: ManifestResponse,
        bytes: Bytes,
        head: bool,
    ) -> Result<Option<PulledManifest>, PullError> {
        let ManifestResponse { digest, mut media_type, size, index, stale, cooldown, follows } = told;
        let bytes = match (head, follows) {
            (true, _) => None,
            (false, true) => {
                // Cache it, because the client requests its blobs next and it may not be recorded yet.
                let manifest = UpstreamManifest::parse(name, digest, &media_type, bytes.clone());
                media_type.clone_from(&manifest.media_type);
                self.local.insert(name.as_stored(), manifest);
                Some(bytes)
            }
            (false, false) => match self.local.get(name.as_stored(), &digest)? {
                Some(here) => Some(here.bytes),
                None => return Ok(None),
            },
        };
        Ok(Some(PulledManifest { digest, media_type, size, bytes, index, stale, cooldown }))
    }

    /// Serves a peer that considers this node the fetcher. The request is never forwarded.
    pub async fn serve_peer(&self, question: ManifestRequest) -> Result<Vec<u8>, Fault> {
        let ManifestRequest { repo, reference, head, have, for_user, revalidate } = question;
        let name = UpstreamName::from_stored(&repo).ok_or(Fault::Unknown)?;
        let is_public_only = self.fetcher.public.check_peer(&name, for_user)?;
        check_can_fetch(&self.registries, &name)?;
        let pulled = self
            .fetch_here(&name, &reference.into(), head, is_public_only, revalidate)
            .await
            .map_err(errors::to_peer)?;
        let PulledManifest { digest, media_type, size, bytes, index, stale, cooldown } = pulled;
        let bytes = bytes.filter(|_| have != Some(digest));
        let told =
            ManifestResponse { digest, media_type, size, index, stale, cooldown, follows: bytes.is_some() };
        Ok(told.write(&bytes.unwrap_or_default()))
    }
}
