//! This node's side of a write quorum: storing a replica that the cluster relies on.

use futures::TryStreamExt as _;
use tracing::debug;
use trow_raft_types::{Digest, NodeId};

use crate::fault::{peer_fault, persist_fault, store_fault};
use crate::peers::PeerBlobs;
use crate::peers::wire::{Fault, StoredBlob};
use crate::store::Store;

/// Stores replicas on this node's disk and provides evidence for them.
#[derive(Clone)]
pub struct LocalReplicas {
    /// This node.
    pub me: NodeId,
    /// This node's blob store.
    pub store: Store,
    /// The client for fetching missing blobs.
    pub peers: PeerBlobs,
}

impl LocalReplicas {
    /// Returns evidence for the blob, first fetching it from one of `sources` if it is missing.
    ///
    /// # Errors
    /// No source provided the blob, or the disk failed.
    pub async fn ensure_replica(&self, digest: &Digest, sources: &[NodeId]) -> Result<StoredBlob, Fault> {
        let mut last = match self.store.confirm(digest).await {
            Ok(Some(held)) => {
                return Ok(StoredBlob { size: held.size, evidence: vec![held.evidence(self.me)] });
            }
            Ok(None) => Fault::Unknown,
            // An unreadable file is replaced.
            Err(error) => store_fault(error),
        };
        for source in sources.iter().filter(|source| **source != self.me) {
            match self.fetch(*source, digest).await {
                Ok(finished) => return Ok(finished),
                Err(fault) => {
                    debug!(%source, %digest, %fault, "failed to copy blob from peer");
                    last = fault;
                }
            }
        }
        Err(last)
    }

    async fn fetch(&self, source: NodeId, digest: &Digest) -> Result<StoredBlob, Fault> {
        let fetched = self.peers.fetch(source, digest, None).await.map_err(peer_fault)?;
        let mut staged = self.store.stage(Some(digest.algorithm())).map_err(store_fault)?;
        let mut body = fetched.body;
        while let Some(bytes) = body.try_next().await.map_err(Fault::unavailable)? {
            staged.write(bytes).await.map_err(store_fault)?;
        }
        let held = staged.persist(digest).await.map_err(persist_fault)?;
        Ok(StoredBlob { size: held.size, evidence: vec![held.evidence(self.me)] })
    }
}
