//! Serves blobs of other registries.
//!
//! Having a blob's file is not enough to serve it under a repository's name. A manifest of that repository
//! must list the blob, or the upstream must confirm that the repository has it. [`super::origins`] must allow
//! it too. A pull never waits for the Raft log.

mod fetcher;
mod fill;
mod fills;
mod keep_copy;
mod read;
mod second_copy;
mod stats;
#[cfg(test)]
mod tests;
mod upstream;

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
use trow_raft_types::{Digest, Evidence, NodeId, RepoName};

use super::errors;
use super::fetcher_ring::FetcherRing;
use super::local_blobs::{BlobRequest, LocalBlobs};
use super::refresh::freshness::{RepoRules, check_allowed};
use super::single_flight::SingleFlight;
use crate::blobs::peers::PeerBlobs;
use crate::blobs::{AgreedState, ClusterBlobs};
use crate::proxy::upstream::Registries;
use fetcher::BlobFetcher;
use fill::sources::Sources;
use fills::Fills;
use keep_copy::CopyKeeper;
use stats::{BlobMetrics, ReadCounts, ReadFrom};
use upstream::Upstream;

/// How long a mount waits until enough members hold the blob. After that the client is asked to push it; the
/// copying goes on meanwhile.
const HOLD: Duration = Duration::from_secs(20);

/// Looks up a blob's size in the known manifests of a repository. `None` if none of them lists the blob.
pub type ListedSize =
    Arc<dyn Fn(UpstreamName, Digest) -> BoxFuture<'static, Result<Option<u64>, PullError>> + Send + Sync>;

/// The blobs that upstreams have.
pub struct UpstreamBlobs {
    agreed: AgreedState,
    cluster_blobs: ClusterBlobs,
    listed: ListedSize,
    registries: Registries,
    ring: FetcherRing,
    peers: PeerBlobs,
    local: LocalBlobs,
    /// Used when this node is the fetcher.
    pub(super) fetcher: BlobFetcher,
    /// Keeps copies for other nodes.
    pub(super) copies: CopyKeeper,
    /// Running requests to upstreams for the size of a blob.
    sizes: SingleFlight<(RepoName, Digest), Result<u64, PullError>>,
}

/// What [`UpstreamBlobs`] are made of.
pub struct Parts {
    /// This node.
    pub me: NodeId,
    /// The agreed state.
    pub agreed: AgreedState,
    /// The blobs that the cluster keeps.
    pub cluster_blobs: ClusterBlobs,
    /// What manifests list.
    pub listed: ListedSize,
    /// The upstreams.
    pub registries: Registries,
    /// Who asks them.
    pub ring: FetcherRing,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// What this node has.
    pub local: LocalBlobs,
}

impl UpstreamBlobs {
    /// Needs a Tokio runtime.
    pub fn new(parts: Parts) -> UpstreamBlobs {
        let Parts { me, agreed, cluster_blobs, listed, registries, ring, peers, local } = parts;
        let upstream = Upstream::new(registries.clone());
        let sources = Sources { ring: ring.clone(), peers: peers.clone(), upstream: upstream.clone() };
        let fills = Fills::new(me, local.clone(), sources);
        let fetcher = BlobFetcher { me, local: local.clone(), fills, upstream, reads: ReadCounts::default() };
        let copies = CopyKeeper::new(me, local.clone(), peers.clone(), registries.clone());
        UpstreamBlobs {
            agreed,
            cluster_blobs,
            listed,
            registries,
            ring,
            peers,
            local,
            fetcher,
            copies,
            sizes: SingleFlight::default(),
        }
    }

    /// What is counted.
    pub fn metrics(&self) -> BlobMetrics {
        BlobMetrics { fills: self.fetcher.fills.clone(), reads: self.fetcher.reads.clone() }
    }

    /// The size of a blob in bytes, without fetching it.
    ///
    /// # Errors
    /// The upstream's error, if no known manifest of this repository lists the blob.
    pub async fn blob_size(&self, name: &UpstreamName, digest: &Digest) -> Result<u64, PullError> {
        let rules = RepoRules::of(&self.registries, name)?;
        // The upstream need not have a foreign layer that its manifest lists.
        let is_foreign = || {
            let view = (self.agreed.view)();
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
        // Concurrent callers share one HEAD request.
        let (registries, name, digest) = (self.registries.clone(), name.clone(), *digest);
        let asked = self.sizes.join((name.as_stored().clone(), digest), move || async move {
            registries.blob_size(&name, &digest).await.map_err(errors::from_upstream)
        });
        asked.outcome().await.unwrap_or(Err(PullError::Failed))
    }

    /// Streams a blob. `range` gets the blob's size and returns the wanted bytes.
    ///
    /// # Errors
    /// The upstream's error, if it comes before the first byte.
    pub async fn blob(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        range: &(dyn for<'s> Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> Result<PulledBlob, PullError> {
        let size = self.blob_size(name, digest).await?;
        let range = range(size).filter(|range| range.start <= range.end && range.end <= size);
        let range = range.ok_or(PullError::Range { size })?;
        let content = |body| PulledBlob { size, range: range.clone(), body };
        if self.is_durable(digest, size)
            && self.local.origins.may_give(name, digest)
            && let Ok(body) = self.cluster_blobs.open(digest, size, range.clone()).await
        {
            self.fetcher.reads.count(ReadFrom::Durable);
            return Ok(content(body));
        }
        let request = BlobRequest { name: name.clone(), digest: *digest, size, range: range.clone() };
        let (fetcher, ring, peers) = (self.fetcher.clone(), self.ring.clone(), self.peers.clone());
        Ok(content(read::open(fetcher, ring, peers, request).await?))
    }

    /// Stores a cached blob durably on a write quorum, if it may be served under `name`. Returns its size and
    /// the members' evidence. `None` if it is not cached, or too few members have stored it.
    pub async fn hold(&self, name: &UpstreamName, digest: &Digest) -> Option<(u64, Vec<Evidence>)> {
        check_allowed(&self.registries, name).ok()?;
        (self.listed)(name.clone(), *digest).await.ok()??;
        if !self.is_cached(name, digest).await {
            return None;
        }
        let (blobs, digest) = (self.cluster_blobs.clone(), *digest);
        let held = task::spawn(async move { blobs.hold_cached(&digest).await });
        let held = tokio::time::timeout(HOLD, held).await.ok()?.ok()??;
        Some((held.size, held.evidence))
    }

    /// Whether some node has the blob and may serve it under this name.
    async fn is_cached(&self, name: &UpstreamName, digest: &Digest) -> bool {
        if self.local.size(name, digest).is_some() {
            return true;
        }
        let (others, for_user) = (self.ring.others(), self.registries.needs_user(name));
        let look = |node| self.peers.look_cached(node, name.as_stored(), digest, for_user);
        let mut answers: FuturesUnordered<_> = others.into_iter().map(look).collect();
        while let Some(answer) = answers.next().await {
            if answer.is_ok_and(|there| there.is_some_and(|there| !there.is_arriving)) {
                return true;
            }
        }
        false
    }

    /// Whether the cluster keeps it anyway.
    fn is_durable(&self, digest: &Digest, size: u64) -> bool {
        let row = (self.agreed.view)().and_then(|view| view.blob(digest));
        matches!(row, Ok(Some(row)) if !row.lost && row.size == size)
    }
}
