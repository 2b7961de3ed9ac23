//! Writes the row changes of one batch. All changes go through this module, which keeps the state hash, the
//! counters and the [versions](super::versions) up to date.

use std::sync::Arc;

use trow_raft_types::command::RECLAIM_LEVEL;
use trow_raft_types::{Digest, RepoName};

use crate::journal::EntryChanges;
use crate::journal::Record;
use crate::key::{self, Table, meta};
use crate::overlay::Overlay;
use crate::pending::Pending;
use crate::row::{BlobRow, Row};
use crate::rows::{Rows, Visit};
use crate::versions::Versions;
use crate::{StateError, hash};

/// The rows before a batch, overlaid with the batch's changes so far.
pub(super) struct Writer<'t> {
    /// The first layer is `changes`.
    rows: Overlay,
    changes: Arc<Pending>,
    hash: u64,
    versions: &'t Versions,
    /// Index of the batch's first entry.
    first: u64,
    /// The changes made so far by the current entry.
    pub(super) entry_changes: EntryChanges,
    /// The journal records of the batch's earlier entries.
    pub(super) records: Vec<Record>,
}

/// One blob row's contribution to the counters.
#[derive(Default)]
struct Counts {
    blobs: u64,
    bytes: u64,
    away: u64,
    lost: u64,
}

impl Counts {
    fn of(row: Option<&BlobRow>) -> Self {
        row.map_or_else(Counts::default, |row| Counts {
            blobs: 1,
            bytes: row.size,
            away: u64::from(!row.away.is_empty()),
            lost: u64::from(row.lost),
        })
    }
}

impl Rows for Writer<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.rows.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), StateError> {
        self.rows.scan(table, from, to, visit)
    }
}

impl<'t> Writer<'t> {
    /// Creates a writer on top of `before` for the batch that starts at log index `first`.
    pub(super) fn open(mut before: Overlay, versions: &'t Versions, first: u64) -> Result<Self, StateError> {
        before.batch += 1;
        Writer::detached(before, versions, first)
    }

    /// Creates a writer whose changes are never published. It does not see a batch applied concurrently.
    pub(super) fn detached(
        mut before: Overlay,
        versions: &'t Versions,
        first: u64,
    ) -> Result<Self, StateError> {
        let changes = Arc::<Pending>::default();
        before.layers.insert(0, changes.clone());
        let hash = before.number(Table::Consensus, meta::HASH)?;
        Ok(Writer {
            rows: before,
            changes,
            hash,
            versions,
            first,
            entry_changes: EntryChanges::default(),
            records: Vec::new(),
        })
    }

    /// Returns the applied index, or 0 before the first entry.
    pub(super) fn applied(&self) -> Result<u64, StateError> {
        self.number(Table::Consensus, meta::APPLIED)
    }

    pub(super) fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        if table.is_hashed()
            && let Some(old) = self.rows.get(table, key)?
        {
            self.hash = self.hash.wrapping_sub(hash::of_row(table, key, &old));
        }
        self.write(table, key, value);
        Ok(())
    }

    /// Like [`Writer::put`], but skips reading the old value from the file. The caller must guarantee that the
    /// row did not exist before this batch, or the state hash becomes incorrect.
    pub(super) fn put_new(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        if self.changes.get(table, key, self.rows.batch).is_some() {
            return self.put(table, key, value);
        }
        debug_assert!(matches!(self.rows.get(table, key), Ok(None)), "{table:?} {key:?} was there");
        self.write(table, key, value);
        Ok(())
    }

    fn write(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.versions.record_change(table, key, self.first);
        if table.is_hashed() {
            self.hash = self.hash.wrapping_add(hash::of_row(table, key, value));
        }
        self.changes.put(table, key, Some(value.into()), self.rows.batch);
    }

    /// Removes the row and returns whether it existed.
    pub(super) fn remove(&mut self, table: Table, key: &[u8]) -> Result<bool, StateError> {
        let Some(old) = self.rows.get(table, key)? else {
            return Ok(false);
        };
        self.versions.record_change(table, key, self.first);
        if table.is_hashed() {
            self.hash = self.hash.wrapping_sub(hash::of_row(table, key, &old));
        }
        self.changes.put(table, key, None, self.rows.batch);
        Ok(true)
    }

    /// Removes the rows whose key begins with `prefix`.
    pub(super) fn remove_prefix(&mut self, table: Table, prefix: &[u8]) -> Result<(), StateError> {
        for rest in self.suffixes(table, prefix)? {
            self.remove(table, &[prefix, &rest].concat())?;
        }
        Ok(())
    }

    pub(super) fn put_row(&mut self, table: Table, key: &[u8], row: &impl Row) -> Result<(), StateError> {
        self.put(table, key, &row.encode())
    }

    /// Writes a row with an empty value.
    pub(super) fn mark(&mut self, table: Table, key: &[u8]) -> Result<(), StateError> {
        self.put(table, key, &[])
    }

    /// Like [`Writer::mark`], for a row that does not exist yet. See [`Writer::put_new`].
    pub(super) fn mark_new(&mut self, table: Table, key: &[u8]) -> Result<(), StateError> {
        self.put_new(table, key, &[])
    }

    pub(super) fn set_number(&mut self, table: Table, key: &[u8], value: u64) -> Result<(), StateError> {
        self.put(table, key, &value.to_be_bytes())
    }

    fn add(&mut self, key: &[u8], plus: u64, minus: u64) -> Result<(), StateError> {
        if plus == minus {
            return Ok(());
        }
        let value = self.number(Table::Meta, key)?;
        self.set_number(Table::Meta, key, value.wrapping_add(plus).wrapping_sub(minus))
    }

    /// Returns whether the manifest counts as cached. A manifest pushed under a cache repository name before the
    /// cache was introduced does not.
    pub(super) fn is_cached(&self, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
        Ok(repo.is_cached() && self.has(Table::Cached, &key::repo_digest(repo, digest))?)
    }

    /// Adjusts the total size of cached manifests by adding `plus` and subtracting `minus` bytes.
    pub(super) fn count_cached(&mut self, plus: u64, minus: u64) -> Result<(), StateError> {
        self.add(meta::CACHED_BYTES, plus, minus)
    }

    /// Writes or removes a blob and its away replicas, and updates the counters and the unlinked-blob index.
    pub(super) fn set_blob(&mut self, digest: &Digest, row: Option<&BlobRow>) -> Result<(), StateError> {
        let old = self.blob(digest)?;
        let (plus, minus) = (Counts::of(row), Counts::of(old.as_ref()));
        self.add(meta::BLOBS, plus.blobs, minus.blobs)?;
        self.add(meta::BLOB_BYTES, plus.bytes, minus.bytes)?;
        self.add(meta::AWAY, plus.away, minus.away)?;
        self.add(meta::LOST, plus.lost, minus.lost)?;
        let away = |row: Option<&BlobRow>| row.map(|row| row.away.clone()).unwrap_or_default();
        let (before, after) = (away(old.as_ref()), away(row));
        for node in before.iter().filter(|node| !after.contains(node)) {
            self.remove(Table::Away, &key::away(*node, digest))?;
        }
        for node in after.iter().filter(|node| !before.contains(node)) {
            self.mark(Table::Away, &key::away(*node, digest))?;
        }
        let (before, after) =
            (old.and_then(|old| old.unlinked_since), row.and_then(|row| row.unlinked_since));
        if before != after && self.number(Table::Meta, meta::LEVEL)? >= RECLAIM_LEVEL.into() {
            if let Some(since) = before {
                self.remove(Table::UnlinkedBlob, &key::numbered(since, &key::digest(digest)))?;
            }
            if let Some(since) = after {
                self.mark(Table::UnlinkedBlob, &key::numbered(since, &key::digest(digest)))?;
            }
        }
        match row {
            Some(row) => self.put_row(Table::Blob, &key::digest(digest), row),
            None => self.remove(Table::Blob, &key::digest(digest)).map(drop),
        }
    }

    /// Records that the entry at `index` was applied.
    pub(super) fn advance(&mut self, index: u64, log_id: &[u8]) -> Result<(), StateError> {
        self.set_number(Table::Consensus, meta::APPLIED, index)?;
        self.put(Table::Consensus, meta::LOG_ID, log_id)?;
        if index.is_multiple_of(hash::COMPARE_INTERVAL) {
            let row = hash::HashAt { hash: self.hash, at: index };
            self.put_row(Table::Consensus, meta::HASH_AT, &row)?;
        }
        Ok(())
    }

    /// Stores the hash for the next batch, and returns all changes.
    pub(super) fn finish(mut self) -> Result<Pending, StateError> {
        self.set_number(Table::Consensus, meta::HASH, self.hash)?;
        drop(self.rows);
        Ok(Arc::into_inner(self.changes).expect("a batch's changes are the writer's alone"))
    }
}
