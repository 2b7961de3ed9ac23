//! Puts a pushed or upstream blob on every node ahead of a rollout.
//!
//! Each node reads the blob as it would for a client, so the transfers spread out in the same way.

use futures::TryStreamExt as _;
use futures::future::{join_all, ready};
use trow_api_oci::Blobs as _;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerError;
use trow_blobs::peers::wire::{Fault, WarmBlobRequest};
use trow_blobs::store::SMALL;
use trow_raft_types::{Digest, MemberState};

use super::UpstreamBlobs;

impl UpstreamBlobs {
    /// Warms the blob on all members that are not draining.
    ///
    /// # Errors
    /// A message that names the members that failed, and the first cause.
    pub async fn warm_all_nodes(&self, digest: &Digest, blob: &WarmBlobRequest) -> Result<(), String> {
        let mut members =
            self.cluster_state.view().and_then(|view| view.members()).map_err(|error| error.to_string())?;
        members.retain(|member| member.state != MemberState::Draining);
        let results = members.iter().map(|member| async move {
            let result = match member.id == self.fetcher.me {
                true => self.warm(digest, blob).await.map_err(PeerError::Fault),
                false => self.peers.warm(member.id, digest, blob).await,
            };
            result.err().map(|error| (member.name.as_str(), error))
        });
        let (names, errors): (Vec<_>, Vec<_>) = join_all(results).await.into_iter().flatten().unzip();
        let cause = match errors.first() {
            None => return Ok(()),
            Some(PeerError::Unreachable { .. }) => "the node is unreachable".to_owned(),
            Some(PeerError::Fault(Fault::Unknown)) => {
                "the node runs an earlier version; upgrade it".to_owned()
            }
            Some(PeerError::Fault(Fault::NoSpace)) => {
                "the read cache did not keep it; check cache.read_cache_size and the node's disk".to_owned()
            }
            Some(error) => error.to_string(),
        };
        Err(format!("failed to put blob {digest} on {}: {cause}", names.join(", ")))
    }

    /// Makes sure that this node can serve the blob without its peers.
    ///
    /// # Errors
    /// [`Fault::NoSpace`] if the blob was read but not kept.
    pub async fn warm(&self, digest: &Digest, blob: &WarmBlobRequest) -> Result<(), Fault> {
        if !blob.check_only {
            self.fetch(digest, blob).await?;
        }
        let store = &self.local.store;
        let is_kept =
            blob.size <= SMALL || store.copies().contains(digest) || store.size_of(digest).is_some();
        is_kept.then_some(()).ok_or(Fault::NoSpace)
    }

    async fn fetch(&self, digest: &Digest, blob: &WarmBlobRequest) -> Result<(), Fault> {
        let (store, size) = (&self.local.store, blob.size);
        // A rollout is about to request the blob, so it counts as popular already.
        store.copies().record_request(digest, size, 0..size.saturating_mul(2));
        let body = match &blob.repo {
            None if store.size_of(digest).is_some() => return Ok(()),
            None => self.cluster_blobs.open(digest, size, 0..size).await.map_err(Fault::unavailable)?,
            Some(repo) => {
                let name = UpstreamName::from_stored(repo)
                    .ok_or_else(|| Fault::unavailable("invalid repository"))?;
                // The fetcher must store the blob in the pull-through cache, even if it has a copy.
                let use_read_cache = self.ring.other_fetcher(&digest.to_string(), &[]).is_some();
                let opened = self.open(&name, digest, &|size| Some(0..size), use_read_cache).await;
                opened.map_err(Fault::unavailable)?.body
            }
        };
        body.try_for_each(|_| ready(Ok(()))).await.map_err(Fault::unavailable)?;
        self.fetcher.read_cache.wait_for_fills(digest).await;
        self.fetcher.fills.wait_until_stored(digest).await;
        Ok(())
    }
}
