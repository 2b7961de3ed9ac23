//! Checks whether a blob belongs to a repository, by finding a manifest there that lists it.
//!
//! Having the blob's file is not enough. If no known manifest lists the blob, the upstream must confirm that
//! the repository has it.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerBlobs;
use trow_raft_types::Digest;

use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use crate::upstream::Registries;

/// A lookup for blobs in the cached manifests of all nodes.
pub struct ListedBlobs {
    pub registries: Registries,
    pub ring: FetcherRing,
    pub peers: PeerBlobs,
    pub local: Arc<LocalManifests>,
}

impl ListedBlobs {
    /// Returns the blob's size according to a manifest in the repository, or `None` if no manifest on any node
    /// lists it.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub async fn size(&self, name: &UpstreamName, blob: &Digest) -> Result<Option<u64>, PullError> {
        let repo = name.as_stored();
        if let Some(size) = self.local.size_of_blob(repo, blob)? {
            return Ok(Some(size));
        }
        // Query all nodes concurrently, and use the first match.
        let (others, for_user) = (self.ring.others(), self.registries.is_private(name));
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
