//! Finds the files that may be deleted, and records those that the metadata does not list. All functions block.
//!
//! This module only selects candidates. `store/delete.rs` makes the decision.

use std::collections::{BTreeSet, HashMap};

use trow_raft_consensus::ChangeSet;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, PartitionId, Planted, RepoName, Variant};

use super::RemovalError;
use super::worklist::{Batch, Worklist};
use crate::ClusterState;
use crate::store::{Store, bucket_of_partition, is_needed};

/// Searches one store. Cheap to clone.
#[derive(Clone)]
pub(super) struct Search {
    pub(super) store: Store,
    pub(super) state: ClusterState,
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

/// For each partition that this node no longer needs, the log index of the reassignment that it was last
/// searched for.
///
/// A flag would not be enough: a partition may be assigned and removed between two checks, leaving its blobs.
#[derive(Default)]
pub(super) struct SearchedPartitions(HashMap<PartitionId, u64>);

impl Search {
    /// Adds the blobs that a metadata change may have made removable to the worklist. A partition is added only if
    /// this node no longer needs its blobs.
    pub(super) fn add_changes(
        &self,
        news: &ChangeSet,
        searched: &mut SearchedPartitions,
        worklist: &mut Worklist,
    ) -> Result<(), StateError> {
        let view = self.state.view()?;
        let mut found = Removable::default();
        for digest in news.blobs.iter().filter(|digest| self.exists(digest)) {
            // Collected blobs are tracked in a separate list.
            if view.blob(digest)?.is_some() {
                self.classify(&view, digest, &mut found)?;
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

    /// Classifies all local blobs of a batch.
    pub(super) fn scan(&self, portion: &Batch) -> Result<Removable, RemovalError> {
        let mut found = Removable::default();
        // Take a new view for each batch, because an open view prevents the metadata store from reusing pages.
        let view = self.state.view()?;
        let digests: BTreeSet<Digest> = match portion {
            Batch::Blobs(digests) => digests.iter().copied().filter(|digest| self.exists(digest)).collect(),
            Batch::Bucket(bucket) => {
                let mut files = self.store.quarantine().digests();
                files.retain(|digest| digest.as_bytes()[0] == *bucket);
                files.extend(self.store.list(*bucket)?);
                let gone =
                    self.store.unknown().in_bucket(*bucket).into_iter().filter(|it| !files.contains(it));
                gone.for_each(|digest| self.store.unknown().remove(&digest));
                files
            }
        };
        digests.iter().try_for_each(|digest| self.classify(&view, digest, &mut found))?;
        Ok(found)
    }

    /// Returns whether the blob has a local file, possibly in quarantine.
    pub(super) fn exists(&self, digest: &Digest) -> bool {
        self.store.size_of(digest).is_some() || self.store.quarantine().contains(digest)
    }

    /// Returns whether the file came from an upstream registry, and a cached image still lists it. The owners' replicas
    /// cannot replace it, because a blob that was only pushed is not served under an upstream name.
    fn serves_cached_image(&self, view: &View, digest: &Digest) -> Result<bool, StateError> {
        let Some(origin) = self.store.cached().origin(digest) else { return Ok(false) };
        let lists = |repo: &RepoName| view.manifests_listing(repo, digest).map(|it| !it.is_empty());
        if lists(&origin)? {
            return Ok(true);
        }
        for repo in view.cached_repos(None, usize::MAX)? {
            if lists(&repo)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn classify(&self, view: &View, digest: &Digest, found: &mut Removable) -> Result<(), StateError> {
        let (store, unknown) = (&self.store, self.store.unknown());
        if let Some(row) = view.blob(digest)? {
            unknown.remove(digest);
            if !is_needed(view, self.state.me, digest)?
                && store.size_of(digest).is_some()
                && (row.lost || !self.serves_cached_image(view, digest)?)
            {
                found.candidates.push(*digest);
            }
        } else if store.cached().contains(digest) {
            // Cache eviction handles it.
        } else if self.state.collected.contains(view, digest) && !store.keeps_collected() {
            unknown.remove(digest);
            // The cache uses it too, so it becomes a cache entry.
            if store.cached().origin(digest).is_some() && store.cached().recover(digest).is_ok() {
                return Ok(());
            }
            let acknowledged = store.ledger().acknowledged(digest);
            match (acknowledged.current || acknowledged.previous) && !self.planted.is(Variant::C2NoFence) {
                true => found.acknowledged.push(*digest),
                false => found.candidates.push(*digest),
            }
        } else if store.cached().is_complete() && unknown.belongs_to(view) {
            // This waits for the digest's lock, under which a new cache entry is both stored and marked.
            let size = store.size_of_locked(digest);
            if store.cached().contains(digest) {
                return Ok(());
            }
            unknown.insert(*digest, size);
            // The blob may have been committed or deleted since `view` was taken.
            if self.state.view()?.blob(digest)?.is_some() || !self.exists(digest) {
                unknown.remove(digest);
            }
        }
        Ok(())
    }
}
