//! Rebuilds a corrupt log from the readable parts of its database and WAL.
//!
//! Invariant: the new log continues from the checkpoint on disk without a gap, and is marked as having lost
//! entries and the vote.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use redb::{Database, ReadableDatabase as _, ReadableTable as _};
use trow_raft_disk::database_file::DatabaseFile;
use trow_raft_disk::reserve::Reserve;

use super::table::{self, BYTES, ENTRIES, LOSS, META, PURGED, VOTE};
use super::{LogError, Loss, wal};
use crate::proto::raft::WalMark;
use crate::types::{LogId, Vote};
use crate::wire;

/// The readable parts of a log.
#[derive(Default)]
pub(crate) struct Salvaged {
    vote: Option<Vote>,
    mark: Option<WalMark>,
    entries: BTreeMap<u64, Bytes>,
}

/// A summary of a rebuilt log.
pub(crate) struct Rebuilt {
    /// The index of its last entry.
    pub last: u64,
    /// The number of readable entries that were discarded because an earlier entry is missing.
    pub dropped: usize,
}

impl Salvaged {
    /// Reads the database from index `from` on. Entries have no individual checksums, so the database is used
    /// only if all of it is intact. redb may panic on a corrupt file.
    pub(crate) fn from_database(path: &Path, from: u64) -> Result<Salvaged, LogError> {
        let db = Database::builder().set_check_integrity_on_open(true).open(path)?;
        let (vote, mark, mut entries) = (table::load(&db)?.vote, table::wal_mark(&db)?, BTreeMap::new());
        for row in db.begin_read()?.open_table(ENTRIES)?.range(from..)? {
            let (index, entry) = row?;
            entries.insert(index.value(), Bytes::copy_from_slice(entry.value()));
        }
        Ok(Salvaged { vote, mark, entries })
    }

    /// Adds the readable records of the WAL.
    pub(crate) fn add_wal(&mut self, path: &Path) -> io::Result<()> {
        let mut file = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => read?,
        };
        for entry in wal::salvage(&mut file, self.mark).into_iter().flat_map(|record| record.entries) {
            // Appending at an existing index replaced that entry and all later ones.
            self.entries.split_off(&entry.index);
            self.entries.insert(entry.index, entry.entry);
        }
        Ok(())
    }

    /// Replaces the database at `path` with one that contains the entries after `applied`, the last entry
    /// applied to the metadata store.
    pub(crate) fn rebuild(
        self,
        path: &Path,
        applied: LogId,
        reserve: Arc<Reserve>,
    ) -> Result<Rebuilt, LogError> {
        let (entries, last) = self.contiguous_after(applied);
        let vote = self.vote.filter(|vote| vote.leader_id >= last.leader_id);
        let vote = Vote { committed: false, leader_id: vote.map_or(last.leader_id, |vote| vote.leader_id) };
        let new = path.with_added_extension("new");
        File::create(&new)?;
        let db = Database::builder().create_with_backend(DatabaseFile::open(&new, reserve)?)?;
        let txn = db.begin_write()?;
        {
            let (mut rows, mut meta) = (txn.open_table(ENTRIES)?, txn.open_table(META)?);
            for (index, entry) in &entries {
                rows.insert(index, entry.as_ref())?;
            }
            let bytes: u64 = entries.iter().map(|(_, entry)| entry.len() as u64).sum();
            meta.insert(VOTE, wire::vote_to(&vote).encode_to_vec().as_slice())?;
            meta.insert(PURGED, &wire::encode_log_id(&applied)[..])?;
            meta.insert(BYTES, bytes.to_be_bytes().as_slice())?;
            meta.insert(LOSS, [Loss::EntriesAndVote as u8].as_slice())?;
        }
        txn.commit()?;
        drop(db);
        fs::rename(&new, path)?;
        if let Some(dir) = path.parent() {
            File::open(dir)?.sync_all()?;
        }
        Ok(Rebuilt { last: last.index, dropped: self.entries.range(last.index + 1..).count() })
    }

    /// Returns the contiguous entries that follow `applied`, and the ID of the last one.
    fn contiguous_after(&self, applied: LogId) -> (Vec<(u64, Bytes)>, LogId) {
        let id_at = |index| Some(wire::decode_entry(self.entries.get(&index)?.clone()).ok()?.log_id);
        let (mut entries, mut last) = (Vec::new(), applied);
        // If the IDs differ, a snapshot has superseded these entries.
        if id_at(applied.index).is_none_or(|id| id == applied) {
            while let Some(next) = id_at(last.index + 1).filter(|id| id.index == last.index + 1 && *id > last)
            {
                entries.push((next.index, self.entries[&next.index].clone()));
                last = next;
            }
        }
        (entries, last)
    }
}
