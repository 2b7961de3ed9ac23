//! Deletes the files of evicted blobs.

use std::collections::HashSet;
use std::sync::Arc;

use trow_blobs::ClusterState;
use trow_blobs::removal::Fence;
use trow_blobs::store::{CachedBlob, Store};
use trow_raft_consensus::blocking;
use trow_raft_types::Digest;

use super::in_use::EvictedInUse;
use super::rule::{self, Decision};
use super::{EvictError, Evicted, EvictionMetrics};
use crate::in_use::protected;

/// The number of candidates selected at a time.
const BATCH: usize = 512;

/// Unlinks cached blobs of one store.
pub(super) struct Unlinker {
    pub(super) store: Store,
    pub(super) state: ClusterState,
    pub(super) fence: Fence,
    pub(super) meter: EvictionMetrics,
    pub(super) evicted_in_use: EvictedInUse,
}

impl Unlinker {
    /// Evicts the least recently read blobs until `goal` bytes are freed or no evictable blob remains. The blobs of
    /// images in use come last, and only until `needed` bytes are freed.
    pub(super) async fn evict(&self, goal: u64, needed: u64) -> Result<Evicted, EvictError> {
        let (state, mut evicted) = (self.state.clone(), Evicted::default());
        let mut in_use = blocking(move || protected::blobs(&state.view()?)).await?;
        self.evict_except(in_use.clone(), goal, &mut evicted).await?;
        // Acknowledged blobs can be evicted after the next fence.
        if evicted.bytes < needed && evicted.acknowledged == 0 {
            in_use.retain(|blob| self.store.cached().contains(blob));
            let _record = scopeguard::guard(in_use, |blobs| self.evicted_in_use.record(blobs));
            self.evict_except(HashSet::new(), needed, &mut evicted).await?;
        }
        Ok(evicted)
    }

    async fn evict_except(
        &self,
        mut stay: HashSet<Digest>,
        goal: u64,
        evicted: &mut Evicted,
    ) -> Result<(), EvictError> {
        while evicted.bytes < goal {
            let (store, stayed) = (self.store.clone(), std::mem::take(&mut stay));
            let find = move || (store.cached().oldest(BATCH, |blob| !stayed.contains(&blob.digest)), stayed);
            let (batch, stayed) = blocking(find).await;
            stay = stayed;
            if batch.is_empty() {
                break;
            }
            self.evict_batch(&batch, goal, evicted, &mut stay).await?;
        }
        Ok(())
    }

    /// Evicts the eligible blobs in `batch` until `goal` bytes are freed. Ineligible blobs are added to `stay`.
    pub(super) async fn evict_batch(
        &self,
        batch: &[CachedBlob],
        goal: u64,
        evicted: &mut Evicted,
        stay: &mut HashSet<Digest>,
    ) -> Result<(), EvictError> {
        // The ledger lacks what earlier processes acknowledged. Only a fence invalidates that evidence.
        if !self.store.ledger().is_fenced() {
            self.fence.advance().await?;
        }
        let state = self.state.clone();
        // Reread for each batch, because pins change and tags move.
        let pinned = Arc::new(blocking(move || trow_blobs::pins::pinned_blobs(&state.view()?)).await?);
        for blob in batch {
            if evicted.bytes >= goal {
                break;
            }
            match self.evict_one(blob, &pinned).await? {
                Decision::Evict => {
                    tracing::debug!(digest = %blob.digest, size = blob.size, "evicted");
                    self.meter.record_eviction(blob.size);
                    evicted.blobs += 1;
                    evicted.bytes += blob.size;
                }
                verdict => {
                    evicted.acknowledged += u64::from(verdict == Decision::Acknowledged);
                    stay.insert(blob.digest);
                }
            }
        }
        Ok(())
    }

    /// Unlinks a blob if it is eligible for eviction.
    async fn evict_one(
        &self,
        blob: &CachedBlob,
        pinned: &Arc<HashSet<Digest>>,
    ) -> Result<Decision, EvictError> {
        let (digest, pinned) = (blob.digest, Arc::clone(pinned));
        let (state, store) = (self.state.clone(), self.store.clone());
        let (said, verdict) = std::sync::mpsc::channel();
        let deleted = self.store.delete(&digest, move |blob| {
            let cached = store.cached().contains(&digest);
            let view = state.view().ok()?;
            let decided = rule::decide(&view, &digest, blob.acknowledged(), cached, &pinned);
            let proof = blob.cache_entry(&view).filter(|_| matches!(decided, Ok(Decision::Evict)));
            let _ = said.send(decided);
            proof
        });
        let unlinked = deleted.await?.blob.is_some();
        match verdict.try_recv() {
            // The file was already deleted, or is kept as an unknown file.
            Ok(Ok(Decision::Evict)) if !unlinked => Ok(Decision::NotCached),
            Ok(decided) => Ok(decided?),
            Err(_) => Ok(Decision::NotCached),
        }
    }
}
