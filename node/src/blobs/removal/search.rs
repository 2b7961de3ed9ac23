//! Finds the files that may be deleted, and records those that the metadata does not list. Everything here blocks.
//!
//! This only selects candidates. `store/delete.rs` decides.

use std::collections::{BTreeSet, HashMap};

use trow_raft_consensus::ChangeSet;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, PartitionId, Planted, Variant};

use super::RemovalError;
use super::worklist::{Portion, Worklist};
use crate::blobs::AgreedState;
use crate::blobs::store::{Store, bucket_of_partition, is_needed};

/// Searches one store. Cheap to clone.
#[derive(Clone)]
pub(super) struct Search {
    pub(super) store: Store,
    pub(super) state: AgreedState,
    pub(super) planted: Planted,
}

/// Blobs that this node need not keep.
#[derive(Default)]
pub(super) struct Removable {
    /// Collected blobs and surplus replicas, which may be deleted after a fence.
    pub(super) candidates: Vec<Digest>,
    /// Collected blobs that are kept only because they were acknowledged in the last two generations.
    pub(super) acknowledged: Vec<Digest>,
}

/// For each partition that this node need not keep, the log index of the change of owners after which it was searched.
///
/// Whether it was kept at the last look is not enough: a partition may come and go between two looks, and leave its blobs.
#[derive(Default)]
pub(super) struct Searched(HashMap<PartitionId, u64>);

impl Search {
    /// Adds to the worklist what may be removable after the state changed. A partition is added only if this node need not
    /// keep its blobs any more.
    pub(super) fn add_changes(
        &self,
        news: &ChangeSet,
        searched: &mut Searched,
        worklist: &mut Worklist,
    ) -> Result<(), StateError> {
        let view = (self.state.view)()?;
        let mut found = Removable::default();
        for digest in news.blobs.iter().filter(|digest| self.exists(digest)) {
            // Collected blobs are in a list of their own.
            if view.blob(digest)?.is_some() {
                self.look_at(&view, digest, &mut found)?;
            }
        }
        found.candidates.into_iter().for_each(|digest| worklist.add_blob(digest));
        for id in news.placements.union(&news.partitions) {
            let partition = view.partition(*id)?;
            // After a snapshot, the metadata may list files that were unknown.
            if news.partitions.contains(id) && self.store.unknown().any_in_bucket(bucket_of_partition(*id)) {
                worklist.add_bucket(bucket_of_partition(*id));
            }
            if partition.owned_by(self.state.me) || partition.sources.contains(&self.state.me) {
                continue;
            }
            let changed = partition.owners.iter().map(|owner| owner.added_at).max().unwrap_or_default();
            if searched.0.insert(*id, changed) != Some(changed) || news.partitions.contains(id) {
                worklist.add_bucket(bucket_of_partition(*id));
            }
        }
        Ok(())
    }

    /// Looks at all blobs of a portion that are here.
    pub(super) fn look(&self, portion: &Portion) -> Result<Removable, RemovalError> {
        let mut found = Removable::default();
        // A new view for each portion: as long as one exists, the state's file cannot reuse old pages.
        let view = (self.state.view)()?;
        let digests: BTreeSet<Digest> = match portion {
            Portion::Blobs(digests) => digests.iter().copied().filter(|digest| self.exists(digest)).collect(),
            Portion::Bucket(bucket) => {
                let mut files = self.store.quarantine().digests();
                files.retain(|digest| digest.as_bytes()[0] == *bucket);
                files.extend(self.store.list(*bucket)?);
                let gone =
                    self.store.unknown().in_bucket(*bucket).into_iter().filter(|it| !files.contains(it));
                gone.for_each(|digest| self.store.unknown().remove(&digest));
                files
            }
        };
        digests.iter().try_for_each(|digest| self.look_at(&view, digest, &mut found))?;
        Ok(found)
    }

    /// Whether the blob has a file here, possibly in quarantine.
    pub(super) fn exists(&self, digest: &Digest) -> bool {
        self.store.has(digest).is_some() || self.store.quarantine().contains(digest)
    }

    fn look_at(&self, view: &View, digest: &Digest, found: &mut Removable) -> Result<(), StateError> {
        let (store, unknown) = (&self.store, self.store.unknown());
        if view.blob(digest)?.is_some() {
            unknown.remove(digest);
            if !is_needed(view, self.state.me, digest)? && store.has(digest).is_some() {
                found.candidates.push(*digest);
            }
        } else if store.cached().contains(digest) {
            // Eviction is responsible for it.
        } else if self.state.collected.contains(view, digest) && !store.keeps_collected() {
            unknown.remove(digest);
            let acknowledged = store.ledger().acknowledged(digest);
            match (acknowledged.now || acknowledged.before) && !self.planted.is(Variant::C2NoFence) {
                true => found.acknowledged.push(*digest),
                false => found.candidates.push(*digest),
            }
        } else if store.cached().is_complete() && unknown.belongs_to(view) {
            // This waits for the digest's lock, under which a new cache entry is both stored and marked.
            let size = store.present(digest);
            if store.cached().contains(digest) {
                return Ok(());
            }
            unknown.insert(*digest, size);
            // The blob may have been committed or deleted since `view` was taken.
            if (self.state.view)()?.blob(digest)?.is_some() || !self.exists(digest) {
                unknown.remove(digest);
            }
        }
        Ok(())
    }
}
