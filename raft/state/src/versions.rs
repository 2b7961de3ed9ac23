//! Tells whether rows have changed since they were read, without reading them again. For caches of tags and
//! manifests.
//!
//! The keys are hashed to slots. Each slot has the log index of the last batch that changed one of its rows.
//! A [`Stamp`] has the log index of the view that was read, and the slots of the rows. It holds while none of
//! the slots has a later index.
//!
//! [`Writer`](super::writer::Writer) updates the slots before the batch can be seen. So if a stamp holds
//! after index `i` was applied, the rows are as they are at `i` or later. A reader may cache what it read at
//! any later time, because the stamp is as old as the view. When a snapshot replaces the state, all its
//! stamps become void before the switch. Rows that share a slot may void a stamp without need, but never let
//! it hold by mistake.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::key::Table;

/// One write in about this many voids the stamp of an unchanged row.
const SLOTS: usize = 1 << 14;

/// The slots of one state.
#[derive(Debug)]
pub(super) struct Versions {
    /// Those of rows, then those of whole repositories.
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
    /// Notes that the batch whose first entry has `index` changes the row. To be called before any view can
    /// see the change.
    pub(super) fn changes(&self, table: Table, key: &[u8], index: u64) {
        if matches!(table, Table::Tag | Table::Manifest) {
            self.slots[self.slot(table, key)].fetch_max(index, Ordering::AcqRel);
            let repo = key.split(|byte| *byte == 0).next().unwrap_or_default();
            self.slots[self.slot_of_repo(repo)].fetch_max(index, Ordering::AcqRel);
        }
    }

    /// Makes all stamps void, because another state replaces this one.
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

/// Tells whether rows are as they were when they were read; see the module.
#[derive(Clone, Debug)]
pub struct Stamp {
    versions: Arc<Versions>,
    at: u64,
    slots: [usize; 2],
}

impl Stamp {
    /// For two rows that were read from a view at index `at`.
    pub(super) fn new(versions: &Arc<Versions>, at: u64, rows: [(Table, &[u8]); 2]) -> Self {
        let slots = rows.map(|(table, key)| versions.slot(table, key));
        Stamp { versions: versions.clone(), at, slots }
    }

    /// For all tags and manifests of a repository.
    pub(super) fn of_repo(versions: &Arc<Versions>, at: u64, name: &str) -> Self {
        Stamp { versions: versions.clone(), at, slots: [versions.slot_of_repo(name.as_bytes()); 2] }
    }

    /// Whether the rows are as they were.
    pub fn holds(&self) -> bool {
        let changed = |slot: &usize| self.versions.slots[*slot].load(Ordering::Acquire) > self.at;
        // Index 0 can also mean the state before the first entry.
        self.at > 0 && !self.versions.retired.load(Ordering::Acquire) && !self.slots.iter().any(changed)
    }

    /// The log index of the view.
    pub fn at(&self) -> u64 {
        self.at
    }
}
