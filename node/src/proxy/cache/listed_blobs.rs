//! Whether a blob belongs to a repository: a manifest of that repository lists it.
//!
//! Having the blob's file is not enough. If no known manifest lists the blob, the upstream must confirm that
//! this repository has it.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use crate::blobs::peers::PeerBlobs;
use crate::proxy::upstream::Registries;

/// What the manifests in the cluster list.
pub struct ListedBlobs {
    pub registries: Registries,
    pub ring: FetcherRing,
    pub peers: PeerBlobs,
    pub local: Arc<LocalManifests>,
}

impl ListedBlobs {
    /// The size of the blob according to a manifest of the repository. None if no manifest on any node lists
    /// it.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn size(&self, name: &UpstreamName, blob: &Digest) -> Result<Option<u64>, PullError> {
        let repo = name.as_stored();
        if let Some(size) = self.local.size_of_blob(repo, blob)? {
            return Ok(Some(size));
        }
        // All are asked at once; the first that knows is enough.
        let (others, for_user) = (self.ring.others(), self.registries.needs_user(name));
        let mut answers: FuturesUnordered<_> =
            others.into_iter().map(|node| self.peers.size_if_listed(node, repo, blob, for_user)).collect();
        while let Some(answer) = answers.next().await {
            if let Ok(Some(size)) = answer {
                return Ok(Some(size));
            }
        }
        Ok(None)
    }
}
