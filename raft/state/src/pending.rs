//! Applied changes that have not been flushed to the file.
//!
//! Most changes hit a random position in their table, so writing each batch to the file would cost a page or
//! two per row. Here a change costs one map insertion, and [`State::save`](super::State::save) writes many at
//! once in key order. This is the memtable of an LSM tree (O'Neil et al. 1996), placed over a B-tree.
//!
//! A row has one version for each batch that changed it, so readers keep a consistent view as of one batch.
//! All versions are dropped together.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::key::Table;

const TABLES: usize = Table::ALL.len();
/// The approximate memory overhead of a version in bytes, excluding its key and value.
const OVERHEAD: usize = 120;
/// The initial and maximum number of keys that a range scan copies at a time.
const PAGE_INITIAL: usize = 4;
const PAGE_MAX: usize = 512;

/// A row's bytes, or `None` for a tombstone.
pub(super) type Value = Option<Arc<[u8]>>;

type Key = Box<[u8]>;
type ByKey = BTreeMap<Key, Vec<Version>>;

/// A row's value as of one batch.
#[derive(Debug)]
struct Version {
    batch: u64,
    value: Value,
}

/// The row versions written by a sequence of batches.
#[derive(Debug)]
pub(super) struct Pending {
    tables: [RwLock<ByKey>; TABLES],
    bytes: AtomicUsize,
}

impl Default for Pending {
    fn default() -> Self {
        Pending { tables: std::array::from_fn(|_| RwLock::default()), bytes: AtomicUsize::default() }
    }
}

impl Pending {
    fn rows(&self, table: Table) -> RwLockReadGuard<'_, ByKey> {
        self.tables[table as usize].read()
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn is_empty(&self, table: Table) -> bool {
        self.rows(table).is_empty()
    }

    /// Returns the row as of `batch`, or `None` if no batch up to that one changed it.
    pub(super) fn get(&self, table: Table, key: &[u8], batch: u64) -> Option<Value> {
        visible_version(self.rows(table).get(key)?, batch)
    }

    /// Writes the row in `batch`, which must not precede any batch that already changed it.
    pub(super) fn put(&self, table: Table, key: &[u8], value: Value, batch: u64) {
        let mut rows = self.tables[table as usize].write();
        let len = |value: &Value| value.as_ref().map_or(0, |value| value.len());
        let new = len(&value);
        match rows.get_mut(key) {
            Some(versions) => match versions.last_mut() {
                Some(last) if last.batch == batch => {
                    let old = len(&last.value);
                    last.value = value;
                    self.bytes.fetch_sub(old, Ordering::Relaxed);
                    self.bytes.fetch_add(new, Ordering::Relaxed);
                }
                _ => {
                    versions.push(Version { batch, value });
                    self.bytes.fetch_add(new + OVERHEAD, Ordering::Relaxed);
                }
            },
            None => {
                rows.insert(key.into(), vec![Version { batch, value }]);
                self.bytes.fetch_add(key.len() + new + OVERHEAD, Ordering::Relaxed);
            }
        }
    }

    /// Merges in the changes of later batches.
    pub(super) fn absorb(&self, later: Pending) {
        self.bytes.fetch_add(later.bytes(), Ordering::Relaxed);
        for (table, later) in self.tables.iter().zip(later.tables) {
            let later = later.into_inner();
            if later.is_empty() {
                continue;
            }
            let mut rows = table.write();
            for (key, versions) in later {
                match rows.get_mut(&key) {
                    Some(before) => before.extend(versions),
                    None => drop(rows.insert(key, versions)),
                }
            }
        }
    }

    /// Calls `see` with the latest version of each row in `table`, in key order.
    pub(super) fn for_each_latest<E>(
        &self,
        table: Table,
        mut see: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), E>,
    ) -> Result<(), E> {
        for (key, versions) in self.rows(table).iter() {
            if let Some(last) = versions.last() {
                see(key, last.value.as_deref())?;
            }
        }
        Ok(())
    }

    /// Returns the rows in `from..to` as of `batch`.
    pub(super) fn range<'p>(
        &'p self,
        table: Table,
        from: &[u8],
        to: Option<&'p [u8]>,
        batch: u64,
    ) -> Range<'p> {
        let from = Bound::Included(from.into());
        let mut range =
            Range { pending: self, table, from, to, batch, page: PAGE_INITIAL, rows: VecDeque::new() };
        range.fill();
        range
    }
}

/// Returns the version of a row that is visible as of `batch`.
fn visible_version(versions: &[Version], batch: u64) -> Option<Value> {
    let last = versions.iter().rev().find(|version| version.batch <= batch);
    last.map(|version| version.value.clone())
}

/// An ascending cursor over a table. It copies rows in small pages, so that it never blocks a writer for long.
pub(super) struct Range<'p> {
    pending: &'p Pending,
    table: Table,
    /// The start of the next page, or `Unbounded` if the range is exhausted.
    from: Bound<Key>,
    to: Option<&'p [u8]>,
    batch: u64,
    page: usize,
    rows: VecDeque<(Key, Value)>,
}

impl Range<'_> {
    /// Returns the next key without advancing.
    pub(super) fn key(&self) -> Option<&[u8]> {
        self.rows.front().map(|(key, _)| &key[..])
    }

    /// Returns the next row, which may be a tombstone.
    pub(super) fn next(&mut self) -> Option<(Key, Value)> {
        let row = self.rows.pop_front();
        if self.rows.is_empty() {
            self.fill();
        }
        row
    }

    /// Copies pages until at least one row is buffered or the range is exhausted.
    fn fill(&mut self) {
        while self.rows.is_empty() {
            let from = match &self.from {
                Bound::Included(key) => Bound::Included(&key[..]),
                Bound::Excluded(key) => Bound::Excluded(&key[..]),
                Bound::Unbounded => return,
            };
            let (Bound::Included(first) | Bound::Excluded(first)) = from else { return };
            if self.to.is_some_and(|to| first >= to) {
                self.from = Bound::Unbounded;
                return;
            }
            let to = self.to.map_or(Bound::Unbounded, Bound::Excluded);
            let rows = self.pending.rows(self.table);
            let mut last = None;
            for (key, versions) in rows.range::<[u8], _>((from, to)).take(self.page) {
                if let Some(value) = visible_version(versions, self.batch) {
                    self.rows.push_back((key.clone(), value));
                }
                last = Some(key);
            }
            self.from = last.map_or(Bound::Unbounded, |key| Bound::Excluded(key.clone()));
            self.page = (self.page * 4).min(PAGE_MAX);
        }
    }
}
