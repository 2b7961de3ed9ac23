//! Stores a replica of a cached blob at another node's request, so that the cache survives the loss of that
//! node.

use std::error::Error;

use futures::TryStreamExt as _;
use tokio::sync::Semaphore;
use trow_api_oci::ByteStream;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::{Fault, ReplicateCachedRequest};
use trow_blobs::read_cache::ReadCache;
use trow_blobs::store::{PersistError, StoreError};
use trow_raft_types::{Digest, NodeId, RepoName};

use crate::cache::local_blobs::LocalBlobs;
use crate::upstream::Registries;

/// The maximum number of concurrent transfers.
const CONCURRENCY: usize = 4;

/// The handler for requests to store a replica.
pub struct ReplicaWriter {
    me: NodeId,
    local: LocalBlobs,
    read_cache: ReadCache,
    peers: PeerBlobs,
    registries: Registries,
    permits: Semaphore,
}

impl ReplicaWriter {
    /// Creates a writer that copies blobs from `peers` to `local`.
    pub fn new(
        me: NodeId,
        local: LocalBlobs,
        read_cache: ReadCache,
        peers: PeerBlobs,
        registries: Registries,
    ) -> ReplicaWriter {
        ReplicaWriter { me, local, read_cache, peers, registries, permits: Semaphore::new(CONCURRENCY) }
    }

    /// Fetches the blob from another node and caches it, unless this node already has it.
    pub async fn store(&self, digest: &Digest, from: ReplicateCachedRequest) -> Result<(), Fault> {
        let ReplicateCachedRequest { sources, origin, for_user, without_eviction } = from;
        let name = origin.as_ref().and_then(UpstreamName::from_stored);
        if for_user && !name.is_some_and(|name| self.registries.is_private(&name)) {
            // This node has not yet learned that the repository is private, and would serve the blob to
            // anonymous clients.
            return Err(Fault::unavailable("the node has not yet learned that the repository is private"));
        }
        // If clients are pulling the blob through this node, it need not be transferred again.
        self.read_cache.wait_for_fills(digest).await;
        let _permit = self.permits.acquire().await.map_err(Fault::unavailable)?;
        let origin = self.local.origins.preferred(digest, origin);
        if self.local.store.size_of(digest).is_some() {
            let known = self.local.origins.get(digest);
            if let Some(origin) = origin.filter(|origin| known.as_ref() != Some(origin)) {
                let (store, digest) = (self.local.store.clone(), *digest);
                let noted = tokio::task::spawn_blocking(move || store.cached().set_origin(&digest, origin));
                noted.await.map_err(Fault::unavailable)?;
            }
            return Ok(());
        }
        if let Some((size, body)) = self.local.store.open_whole_copy(digest).await
            && self.write(digest, size, body, origin.clone(), without_eviction).await.is_ok()
        {
            return Ok(());
        }
        let mut last = Fault::Unknown;
        for source in sources.into_iter().filter(|source| *source != self.me) {
            let copied = match self.peers.fetch(source, digest, None).await {
                Ok(blob) => self.write(digest, blob.size, blob.body, origin.clone(), without_eviction).await,
                Err(error) => Err(Fault::unavailable(error)),
            };
            match copied {
                Ok(()) => return Ok(()),
                Err(fault) => last = fault,
            }
        }
        Err(last)
    }

    async fn write(
        &self,
        digest: &Digest,
        size: u64,
        mut body: ByteStream,
        origin: Option<RepoName>,
        without_eviction: bool,
    ) -> Result<(), Fault> {
        let staged = match without_eviction {
            true => self.local.store.stage_without_eviction(digest, size).await,
            false => self.local.store.stage_cached(Some(digest.algorithm()), Some(size)).await,
        };
        let mut staged = staged.map_err(store_fault)?;
        staged.set_origin(origin);
        while let Some(bytes) = body.try_next().await.map_err(Fault::unavailable)? {
            staged.write(bytes).await.map_err(store_fault)?;
        }
        match staged.cache(digest).await {
            Ok(_) => Ok(()),
            Err(PersistError::DigestMismatch { .. }) => Err(Fault::DigestMismatch),
            Err(PersistError::Store(error)) => Err(store_fault(error)),
        }
    }
}

fn store_fault(error: StoreError) -> Fault {
    if matches!(error, StoreError::NoSpace) {
        return Fault::NoSpace;
    }
    tracing::error!(cause = &error as &dyn Error, "failed to store replica of cached blob");
    Fault::unavailable("blob store error; see the node's log")
}
