//! Asks the next node to refresh a tag that its fetcher could not.
//!
//! Clients of a cached tag do not fail over, because they get the stale tag without waiting. The next node records a
//! moved tag for the whole cluster. Only the first fetcher delegates, so requests cannot loop.

use trow_api_spec::UpstreamName;
use trow_blobs::peers::wire::{Fault, ManifestRequest};
use trow_blobs::peers::{PeerBlobs, PeerError};
use trow_raft_types::Reference;

use super::CLIENT_TIMEOUT;
use crate::cache::fetcher_ring::FetcherRing;
use crate::upstream::Registries;

/// Delegates refreshes to other nodes.
#[derive(Clone)]
pub struct Delegate {
    pub registries: Registries,
    pub ring: FetcherRing,
    pub peers: PeerBlobs,
}

impl Delegate {
    /// Sends the request in the background, if this node is the repository's first fetcher.
    pub fn refresh(&self, name: &UpstreamName, reference: &Reference) {
        let (repo, for_user) = (name.as_stored().clone(), self.registries.is_private(name));
        if self.ring.other_fetcher(repo.as_str(), &[]).is_some() {
            return;
        }
        let request = ManifestRequest {
            repo,
            reference: reference.clone().into(),
            head: true,
            have: None,
            for_user,
            revalidate: false,
        };
        let Delegate { ring, peers, .. } = self.clone();
        tokio::spawn(async move {
            let mut skipped = vec![ring.me()];
            while let Some(node) = ring.other_fetcher(request.repo.as_str(), &skipped) {
                match peers.manifest(node, CLIENT_TIMEOUT, &request).await {
                    Ok(_) | Err(PeerError::Fault(Fault::Upstream { .. })) => return,
                    Err(_) => skipped.push(node),
                }
            }
        });
    }
}
