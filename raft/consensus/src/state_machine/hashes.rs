//! Retains the state hashes after recent batches, so that nodes can compare them at a common index while
//! writes continue.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::{Mutex, MutexGuard};
use trow_raft_state::check::stored_hash;

use super::Machine;

/// Every node ends a batch at each multiple of this index, so nodes have indexes in common under any load.
pub(super) const HASH_INTERVAL: u64 = 512;
const MAX_HASHES: usize = 8 * HASH_INTERVAL as usize;

/// Pairs of log index and state hash, oldest first.
#[derive(Default)]
pub(super) struct RecentHashes(Mutex<VecDeque<(u64, u64)>>);

impl RecentHashes {
    pub(super) fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, u64)>> {
        self.0.lock()
    }
}

impl Machine {
    /// Records the current state hash, and the last one that the batch stored for the status. Must be called after
    /// each batch.
    pub(super) fn record_hash(&self) {
        let view = self.view();
        let reported = view.state_hash().map(|(hash, index)| (index, hash));
        let (new, mut hashes) = ([reported, stored_hash(&view)], self.0.hashes.lock());
        for (index, hash) in new.into_iter().flatten() {
            if hashes.back().is_none_or(|(last, _)| *last < index) {
                hashes.push_back((index, hash));
            }
        }
        let excess = hashes.len().saturating_sub(MAX_HASHES);
        hashes.drain(..excess);
    }

    /// Returns the known state hashes by log index, from `from` onwards.
    pub(crate) fn hashes(&self, from: u64) -> BTreeMap<u64, u64> {
        let now = stored_hash(&self.view());
        let earlier = self.0.hashes.lock().clone();
        earlier.into_iter().chain(now).filter(|(index, _)| *index >= from).collect()
    }
}
