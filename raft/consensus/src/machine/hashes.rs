//! The state hashes after the latest batches, by which nodes find an index to compare at while entries go on coming.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use trow_raft_state::check::kept_hash;

use super::Machine;

/// On every node a batch ends at each multiple of this index, so that they have some in common under any load.
pub(super) const COMMON: u64 = 512;
const KEPT: usize = 8 * COMMON as usize;

/// Indexes and hashes, the oldest first.
#[derive(Default)]
pub(super) struct RecentHashes(Mutex<VecDeque<(u64, u64)>>);

impl RecentHashes {
    pub(super) fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Machine {
    /// To be called after each batch.
    pub(super) fn note_hash(&self) {
        let now = kept_hash(&self.view());
        let mut hashes = self.0.hashes.lock();
        if hashes.len() == KEPT {
            hashes.pop_front();
        }
        hashes.extend(now);
    }

    /// The state hashes that are known here, by log index, for `from` and later.
    pub(crate) fn hashes(&self, from: u64) -> BTreeMap<u64, u64> {
        let now = kept_hash(&self.view());
        let earlier = self.0.hashes.lock().clone();
        earlier.into_iter().chain(now).filter(|(index, _)| *index >= from).collect()
    }
}
