//! Finds the blobs that no node has, and downloads them in the background.
//!
//! Such a download waits for the other downloads from its registry, and never evicts a blob.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::fill::FillReadError;
use trow_blobs::peers::PeerError;
use trow_blobs::peers::wire::{Fault, PrefetchRequest};
use trow_blobs::store::StoreError;
use trow_raft_types::Digest;

use super::UpstreamBlobs;
use super::fills::Joined;
use crate::cache::failover::Failover;
use crate::cache::local_blobs::BlobRequest;
use crate::cache::refresh::freshness::RepoRules;

/// How long a download waits for those of clients. A registry that is never idle must not keep images incomplete.
const YIELD_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A failed background download.
#[derive(Debug, thiserror::Error)]
pub enum PrefetchError {
    #[error("the cache has no free space below cache.high_watermark")]
    NoSpace,
    #[error(transparent)]
    Pull(#[from] PullError),
}

/// The result of looking for blobs.
pub struct Missing {
    /// The blobs that were not found, with their sizes.
    pub blobs: BTreeMap<Digest, u64>,
    /// Whether every member was searched.
    pub is_certain: bool,
}

impl UpstreamBlobs {
    /// Returns those of `blobs` that no reachable node can serve under `name`. Copies in the read cache do not count.
    pub async fn missing(&self, name: &UpstreamName, mut blobs: BTreeMap<Digest, u64>) -> Missing {
        blobs.retain(|digest, size| *size > 0 && self.local.size(name, digest) != Some(*size));
        let digests: Vec<Digest> = blobs.keys().copied().collect();
        let (repo, for_user) = (Some(name.as_stored()), self.registries.is_private(name));
        let searches =
            self.ring.others().into_iter().map(|node| self.peers.has(node, &digests, repo, for_user));
        let found: Vec<Vec<bool>> = join_all(searches).await.into_iter().flatten().collect();
        for (digest, _) in found.iter().flat_map(|has| digests.iter().zip(has)).filter(|(_, has)| **has) {
            blobs.remove(digest);
        }
        let members = self.cluster_state.view().and_then(|view| view.members());
        Missing { blobs, is_certain: members.is_ok_and(|members| members.len() <= found.len() + 1) }
    }

    /// Returns the size of a blob that a manifest of `name` lists, unless it is [`UpstreamBlobs::missing`].
    pub async fn cached_size(&self, name: &UpstreamName, digest: &Digest) -> Result<Option<u64>, PullError> {
        let Some(size) = (self.listed)(name.clone(), *digest).await? else { return Ok(None) };
        Ok(self.missing(name, BTreeMap::from([(*digest, size)])).await.blobs.is_empty().then_some(size))
    }

    /// Downloads a blob on its fetcher, and waits until it is stored. A manifest of `name` must list it.
    pub async fn prefetch(
        &self,
        name: &UpstreamName,
        digest: Digest,
        size: u64,
    ) -> Result<(), PrefetchError> {
        let for_user = self.registries.is_private(name);
        let request = PrefetchRequest { repo: name.as_stored().clone(), size, for_user };
        let mut failover = Failover::new(&self.ring, &self.registries, name, digest.to_string());
        loop {
            match failover.next()? {
                None => match self.prefetch_here(name, digest, size).await {
                    Err(PrefetchError::Pull(error)) => failover.failed_here(error)?,
                    ended => return ended,
                },
                Some(node) => match self.peers.prefetch(node, &digest, &request).await {
                    Ok(()) => return Ok(()),
                    Err(PeerError::Fault(Fault::NoSpace)) => return Err(PrefetchError::NoSpace),
                    Err(error) => failover.failed_on(node, error)?,
                },
            }
        }
    }

    /// Like [`UpstreamBlobs::prefetch`], on this node.
    pub async fn prefetch_here(
        &self,
        name: &UpstreamName,
        digest: Digest,
        size: u64,
    ) -> Result<(), PrefetchError> {
        if RepoRules::of(&self.registries, name)?.offline {
            return Err(PullError::Offline.into());
        }
        let for_user = self.local.origins.public.is_private_blob(name, &digest);
        let request = BlobRequest { name: name.clone(), digest, size, range: size..size, for_user };
        let (fills, deadline) = (&self.fetcher.fills, Instant::now() + YIELD_MAX);
        let is_stored = || self.local.size(name, &digest) == Some(size);
        // Background downloads must never compete for a connection, as they would preempt each other.
        let must_wait = || {
            fills.is_fetching_others(&request, true)
                || Instant::now() < deadline
                    && (fills.is_fetching_others(&request, false) || self.registries.is_busy(name))
        };
        let reserved = loop {
            if is_stored() {
                return Ok(());
            }
            if !must_wait() {
                let reserved = self.local.store.stage_without_eviction(&digest, size).await.map_err(
                    |error| match error {
                        StoreError::NoSpace => PrefetchError::NoSpace,
                        _ => PullError::Failed.into(),
                    },
                )?;
                if !must_wait() {
                    break reserved;
                }
            }
            sleep(POLL_INTERVAL).await;
        };
        if let Joined::Started(mut reader, fill) | Joined::Shared(mut reader, fill) =
            fills.join_in_background(&request, reserved)
        {
            fill.data.until_readable(size).await;
            if let Err(FillReadError::Failed(error)) = reader.wait_for_start().await {
                return Err(error.into());
            }
            fills.wait_until_stored(&digest).await;
        }
        is_stored().then_some(()).ok_or(PrefetchError::NoSpace)
    }
}
