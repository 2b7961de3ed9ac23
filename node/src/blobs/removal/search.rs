//! Finding blobs on this disk that may be removed. Everything here blocks.

use std::collections::HashMap;

use trow_raft::state::{StateError, View};
use trow_raft::{Digest, News, PartitionId, Planted, Variant};

use super::RemovalError;
use super::rule::{self, Candidate};
use super::worklist::{Portion, Worklist};
use crate::blobs::AgreedState;
use crate::blobs::store::{Acknowledged, Store, bucket_of_partition};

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
    /// Blobs that may go after a fence.
    pub(super) candidates: Vec<Digest>,
    /// Blobs that are kept only by acknowledgements.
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
        news: &News,
        searched: &mut Searched,
        worklist: &mut Worklist,
    ) -> Result<(), StateError> {
        let view = (self.state.view)()?;
        let mut found = Removable::default();
        for digest in news.blobs.iter().filter(|digest| self.store.has(digest).is_some()) {
            // Those that were reclaimed are in a list of their own.
            if view.blob(digest)?.is_some() {
                self.look_at(&view, digest, &mut found)?;
            }
        }
        found.candidates.into_iter().for_each(|digest| worklist.add_blob(digest));
        for id in news.placed.union(&news.partitions) {
            let partition = view.partition(*id)?;
            if rule::keeps(&partition, self.state.me) {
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
        match portion {
            Portion::Blobs(digests) => {
                for digest in digests.iter().filter(|digest| self.store.has(digest).is_some()) {
                    self.look_at(&view, digest, &mut found)?;
                }
            }
            Portion::Bucket(bucket) => {
                for digest in self.store.list(*bucket)? {
                    self.look_at(&view, &digest, &mut found)?;
                }
            }
        }
        Ok(found)
    }

    fn look_at(&self, view: &View, digest: &Digest, found: &mut Removable) -> Result<(), StateError> {
        let acknowledged = match self.planted.is(Variant::C2NoFence) {
            true => Acknowledged::default(),
            false => self.store.ledger().acknowledged(digest),
        };
        let cached = may_be_cached(&self.store, digest);
        match rule::candidate(view, self.state.me, digest, acknowledged, cached)? {
            Candidate::Keep => {}
            Candidate::Acknowledged => found.acknowledged.push(*digest),
            Candidate::Remove => found.candidates.push(*digest),
        }
        Ok(())
    }
}

/// Whether a blob is cached, or may be as long as the list of cached blobs is not complete.
pub(super) fn may_be_cached(store: &Store, digest: &Digest) -> bool {
    store.cached().contains(digest) || !store.cached().is_complete()
}
