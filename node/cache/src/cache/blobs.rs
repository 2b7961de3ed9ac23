//! Serves blobs from upstream registries.
//!
//! Having a blob's file is not enough to serve it under a repository's name. A manifest in that repository
//! must list the blob, or the upstream must confirm that the repository has it. [`super::origins`] must also
//! allow it. A pull never waits for the Raft log.

mod ahead;
mod fetcher;
mod fill;
mod fills;
mod prefetch;
mod protection;
mod read;
mod replica;
mod replication;
mod stats;
#[cfg(test)]
mod tests;
mod upstream;
mod warm;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use trow_api_oci::Blobs as _;
use trow_api_oci::http::task;
use trow_api_oci::upstreams::{PullError, PulledBlob};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::ListedSizeRequest;
use trow_blobs::{ClusterBlobs, ClusterState};
use trow_raft_types::{Digest, Evidence, NodeId, RepoName};

use super::errors;
use super::failover::Failover;
use super::fetcher_ring::FetcherRing;
use super::local_blobs::{BlobRequest, LocalBlobs};
use super::refresh::CLIENT_TIMEOUT;
use super::refresh::freshness::{RepoRules, check_allowed};
use super::single_flight::SingleFlight;
use crate::upstream::Registries;
use fetcher::BlobFetcher;
use fill::sources::Sources;
use fills::Fills;
pub use prefetch::{Missing, PrefetchError};
use read::Fetchers;
use replica::ReplicaWriter;
use stats::{BlobMetrics, ReadCounts, ReadSource};
use upstream::Upstream;

/// The time that a mount waits for a write quorum to store the blob. After that, the client is asked to push
/// it, while replication continues.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(20);

/// Looks up a blob's size in the known manifests of a repository. `None` if none of them lists the blob.
pub type ListedSize =
    Arc<dyn Fn(UpstreamName, Digest) -> BoxFuture<'static, Result<Option<u64>, PullError>> + Send + Sync>;

/// The service for upstream blobs.
pub struct UpstreamBlobs {
    cluster_state: ClusterState,
    cluster_blobs: ClusterBlobs,
    listed: ListedSize,
    registries: Registries,
    ring: FetcherRing,
    peers: PeerBlobs,
    local: LocalBlobs,
    /// Used when this node is the fetcher.
    pub(super) fetcher: BlobFetcher,
    /// Stores replicas at the request of other nodes.
    pub(super) replicas: ReplicaWriter,
    /// In-flight upstream requests for blob sizes.
    sizes: SingleFlight<(RepoName, Digest), Result<u64, PullError>>,
}

/// The dependencies of [`UpstreamBlobs`].
pub struct Parts {
    /// This node's ID.
    pub me: NodeId,
    /// The cluster's metadata.
    pub cluster_state: ClusterState,
    /// The cluster's durable blobs.
    pub cluster_blobs: ClusterBlobs,
    /// The lookup for blob sizes in cached manifests.
    pub listed: ListedSize,
    /// The client for upstream registries.
    pub registries: Registries,
    /// The ring that selects fetchers.
    pub ring: FetcherRing,
    /// The client for other nodes.
    pub peers: PeerBlobs,
    /// This node's cached blobs.
    pub local: LocalBlobs,
}

impl UpstreamBlobs {
    /// Creates the service. Must be called within a Tokio runtime.
    pub fn new(parts: Parts) -> UpstreamBlobs {
        let Parts { me, cluster_state, cluster_blobs, listed, registries, ring, peers, local } = parts;
        let upstream = Upstream::new(registries.clone());
        let sources = Sources { ring: ring.clone(), peers: peers.clone(), upstream: upstream.clone() };
        let fills = Fills::new(me, local.clone(), sources);
        let (read_cache, reads) = (cluster_blobs.read_cache().clone(), ReadCounts::default());
        let fetcher =
            BlobFetcher { me, local: local.clone(), fills, read_cache: read_cache.clone(), upstream, reads };
        let copies = ReplicaWriter::new(me, local.clone(), read_cache, peers.clone(), registries.clone());
        UpstreamBlobs {
            cluster_state,
            cluster_blobs,
            listed,
            registries,
            ring,
            peers,
            local,
            fetcher,
            replicas: copies,
            sizes: SingleFlight::default(),
        }
    }

    /// Returns the metrics collector.
    pub fn metrics(&self) -> BlobMetrics {
        BlobMetrics { fills: self.fetcher.fills.clone(), reads: self.fetcher.reads.clone() }
    }

    /// Returns a blob's size in bytes, without fetching the blob.
    ///
    /// # Errors
    /// Returns the upstream's error if no known manifest in this repository lists the blob.
    pub async fn blob_size(&self, name: &UpstreamName, digest: &Digest) -> Result<u64, PullError> {
        let rules = RepoRules::of(&self.registries, name)?;
        // The upstream may not have a foreign layer even though its manifest lists it.
        let is_foreign = || {
            let view = self.cluster_state.view();
            view.and_then(|view| trow_api_spec::image::is_listed_as_foreign(&view, name.as_stored(), digest))
                .unwrap_or(false)
        };
        if let Some(size) = (self.listed)(name.clone(), *digest).await?
            && (!is_foreign() || self.is_cached(name, digest).await)
        {
            return Ok(size);
        }
        if rules.offline {
            return Err(PullError::Offline);
        }
        let for_user = self.registries.is_private(name);
        let request = ListedSizeRequest { repo: name.as_stored().clone(), blob: *digest, for_user };
        let failover = Failover::new(&self.ring, &self.registries, name, digest.to_string());
        let mut failover = failover.preferring_this_node();
        loop {
            match failover.next()? {
                None => match self.upstream_size(name, digest).await {
                    Ok(size) => return Ok(size),
                    Err(error) => failover.failed_here(error)?,
                },
                Some(node) => match self.peers.upstream_size(node, CLIENT_TIMEOUT, &request).await {
                    Ok(size) => return Ok(size),
                    Err(error) => failover.failed_on(node, error)?,
                },
            }
        }
    }

    /// Queries the upstream for a blob's size. Concurrent callers share one HEAD request.
    pub(super) async fn upstream_size(&self, name: &UpstreamName, digest: &Digest) -> Result<u64, PullError> {
        let (registries, name, digest) = (self.registries.clone(), name.clone(), *digest);
        let asked = self.sizes.join((name.as_stored().clone(), digest), move || async move {
            registries.blob_size(&name, &digest).await.map_err(errors::from_upstream)
        });
        asked.outcome().await.unwrap_or(Err(PullError::Failed))
    }

    /// Streams a blob, and downloads it unless everyone who may request it can be served. `range` maps the blob's size to the requested byte range.
    ///
    /// # Errors
    /// Returns the upstream's error if it occurs before the first byte.
    pub async fn open(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        range: &(dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
        use_read_cache: bool,
    ) -> Result<PulledBlob, PullError> {
        let for_user = self.local.origins.public.is_private_blob(name, digest);
        self.open_for((name, for_user), digest, range, use_read_cache).await
    }

    /// Like [`Self::open`], for one caller. See [`BlobRequest::for_user`].
    ///
    /// # Errors
    /// Returns the upstream's error if it occurs before the first byte.
    pub async fn open_for(
        &self,
        (name, for_user): (&UpstreamName, bool),
        digest: &Digest,
        range: &(dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
        use_read_cache: bool,
    ) -> Result<PulledBlob, PullError> {
        let size = self.blob_size(name, digest).await?;
        let range = range(size).filter(|range| range.start <= range.end && range.end <= size);
        let range = range.ok_or(PullError::Range { size })?;
        let content = |body| PulledBlob { size, range: range.clone(), body };
        let request =
            BlobRequest { name: name.clone(), digest: *digest, size, range: range.clone(), for_user };
        if self.is_durable(digest, size)
            && self.local.origins.may_read(&request)
            && let Ok(body) = self.cluster_blobs.open(digest, size, range.clone()).await
        {
            self.fetcher.reads.count(ReadSource::Durable);
            return Ok(content(body));
        }
        Ok(content(self.fetchers(request).into_stream(use_read_cache).await?))
    }

    fn fetchers(&self, request: BlobRequest) -> Fetchers {
        Fetchers::new(self.fetcher.clone(), &self.ring, self.peers.clone(), request)
    }

    /// Stores a cached blob durably on a write quorum, if it may be served under `name`. Returns its size and
    /// the members' evidence. `None` if it is not cached, or too few members have stored it.
    pub async fn make_durable(&self, name: &UpstreamName, digest: &Digest) -> Option<(u64, Vec<Evidence>)> {
        check_allowed(&self.registries, name).ok()?;
        (self.listed)(name.clone(), *digest).await.ok()??;
        if !self.is_cached(name, digest).await {
            return None;
        }
        let (blobs, digest) = (self.cluster_blobs.clone(), *digest);
        let held = task::spawn(async move { blobs.promote_cached(&digest).await });
        let held = tokio::time::timeout(MOUNT_TIMEOUT, held).await.ok()?.ok()??;
        Some((held.size, held.evidence))
    }

    /// Returns whether any node has the blob and may serve it under `name`.
    async fn is_cached(&self, name: &UpstreamName, digest: &Digest) -> bool {
        if self.local.size(name, digest).is_some() {
            return true;
        }
        let (others, for_user) = (self.ring.others(), self.registries.is_private(name));
        let look = |node| self.peers.stat_cached(node, name.as_stored(), digest, for_user);
        let mut answers: FuturesUnordered<_> = others.into_iter().map(look).collect();
        while let Some(answer) = answers.next().await {
            if answer.is_ok_and(|there| there.is_some_and(|there| !there.is_downloading)) {
                return true;
            }
        }
        false
    }

    /// Returns whether the cluster already stores the blob durably.
    fn is_durable(&self, digest: &Digest, size: u64) -> bool {
        let row = self.cluster_state.view().and_then(|view| view.blob(digest));
        matches!(row, Ok(Some(row)) if !row.lost && row.size == size)
    }
}
