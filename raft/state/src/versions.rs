//! Invalidation for tag and manifest caches: detects whether rows have changed without rereading them.
//!
//! Keys are hashed to slots. Each slot stores the log index of the last batch that changed one of its rows.
//! A [`Stamp`] records the log index of a view and the slots of the rows read from it. It is valid while none
//! of those slots has a later index.
//!
//! [`Writer`](super::writer::Writer) updates the slots before a batch becomes visible. If a stamp is valid
//! after index `i` was applied, its rows are therefore current as of `i` or later. A reader may cache its
//! result at any later time, because the stamp dates from the view. All stamps are invalidated before a
//! snapshot replaces the store. Slot collisions may invalidate a stamp needlessly, but never leave a stale
//! one valid.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::key::Table;

/// The number of slots. About one write in this many invalidates the stamp of an unchanged row.
const SLOTS: usize = 1 << 14;

/// The version slots of one metadata store.
#[derive(Debug)]
pub(super) struct Versions {
    /// Slots for individual rows, followed by slots for whole repositories.
    slots: Box<[AtomicU64]>,
    hasher: RandomState,
    retired: AtomicBool,
}

impl Default for Versions {
    fn default() -> Self {
        Versions {
            slots: (0..2 * SLOTS).map(|_| AtomicU64::new(0)).collect(),
            hasher: RandomState::new(),
            retired: AtomicBool::new(false),
        }
    }
}

impl Versions {
    /// Records that the batch starting at `index` changes the row. Must be called before the change is visible to
    /// any view.
    pub(super) fn record_change(&self, table: Table, key: &[u8], index: u64) {
        if matches!(table, Table::Tag | Table::Manifest) {
            self.slots[self.slot(table, key)].fetch_max(index, Ordering::AcqRel);
            let repo = key.split(|byte| *byte == 0).next().unwrap_or_default();
            self.slots[self.slot_of_repo(repo)].fetch_max(index, Ordering::AcqRel);
        }
    }

    /// Invalidates all stamps because the store is being replaced.
    pub(super) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }

    fn slot(&self, table: Table, key: &[u8]) -> usize {
        self.hasher.hash_one((table as u8, key)) as usize % SLOTS
    }

    fn slot_of_repo(&self, name: &[u8]) -> usize {
        SLOTS + self.hasher.hash_one(name) as usize % SLOTS
    }
}

/// A token for checking whether rows have changed since they were read. See the module documentation.
#[derive(Clone, Debug)]
pub struct Stamp {
    versions: Arc<Versions>,
    at: u64,
    slots: [usize; 2],
}

impl Stamp {
    /// Creates a stamp for two rows read from a view at index `at`.
    pub(super) fn new(versions: &Arc<Versions>, at: u64, rows: [(Table, &[u8]); 2]) -> Self {
        let slots = rows.map(|(table, key)| versions.slot(table, key));
        Stamp { versions: versions.clone(), at, slots }
    }

    /// Creates a stamp for all tags and manifests of a repository.
    pub(super) fn of_repo(versions: &Arc<Versions>, at: u64, name: &str) -> Self {
        Stamp { versions: versions.clone(), at, slots: [versions.slot_of_repo(name.as_bytes()); 2] }
    }

    /// Returns whether the rows are known to be unchanged.
    pub fn is_valid(&self) -> bool {
        let changed = |slot: &usize| self.versions.slots[*slot].load(Ordering::Acquire) > self.at;
        // Index 0 can also mean the state before the first entry.
        self.at > 0 && !self.versions.retired.load(Ordering::Acquire) && !self.slots.iter().any(changed)
    }

    /// Returns the log index of the view.
    pub fn at(&self) -> u64 {
        self.at
    }
}
