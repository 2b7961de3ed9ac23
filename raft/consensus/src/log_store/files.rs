//! Persists log operations: small appends go to the WAL, and everything else to the database.
//!
//! Invariant: every database commit first absorbs the records in the WAL, which preserves the write order.

use std::sync::Arc;

use prost::Message as _;
use redb::{Database, Table};
use tokio::sync::oneshot;

use super::Loss;
use super::table::{BYTES, COMMITTED, ENTRIES, LOSS, META, PURGED, VOTE, WAL};
use super::wal::{RECORD_MAX, Wal, merge_records};
use super::writer::Op;
use crate::proto::raft::WalRecord;
use crate::proto::raft::wal_record::Indexed;
use crate::wire;

pub(super) struct Files {
    db: Arc<Database>,
    wal: Wal,
    wal_use: WalState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WalState {
    Disabled,
    /// The file is initialized, and is used from the next commit on.
    Enabled,
    /// This process will not use the WAL.
    Never,
}

impl Files {
    /// Replays the records that a crashed process left in the WAL. The database then contains the whole log.
    pub(super) fn recover(db: Arc<Database>, wal: Wal, has_loss: bool) -> Result<Files, redb::Error> {
        let mut files = Files { db, wal, wal_use: WalState::Disabled };
        if files.wal.is_in_use() {
            // Record the loss in the same commit, because the next WAL turn overwrites the evidence.
            let loss = files.wal.has_unreadable_end().then_some(Loss::Entries).filter(|_| !has_loss);
            let note = loss.map(|loss| Op::SetLoss { loss: Some(loss), done: oneshot::channel().0 });
            files.commit(note.as_slice())?;
        }
        Ok(files)
    }

    /// Persists `ops` in order. Up to `most` bytes of appends may accumulate in the WAL.
    pub(super) fn write(&mut self, ops: &[Op], most: usize) -> Result<(), redb::Error> {
        if let Some(record) = small_appends(ops)
            && self.wal.append(record, most)?
        {
            return Ok(());
        }
        if ops.iter().any(|op| matches!(op, Op::Close)) {
            self.wal_use = WalState::Never;
        } else if self.wal_use == WalState::Disabled && ops.iter().any(|op| matches!(op, Op::UseWal)) {
            self.prepare_wal()?;
        }
        self.commit(ops)
    }

    /// Returns the index of the first entry that is durable in the WAL but not yet in the database.
    pub(super) fn first_in_wal(&self) -> Option<u64> {
        Some(self.wal.pending()?.entries.first()?.index)
    }

    fn prepare_wal(&mut self) -> Result<(), redb::Error> {
        if let Err(error) = self.wal.prepare() {
            tracing::warn!(cause = %error, "failed to write raft/log.wal, using slower writes");
            self.wal_use = WalState::Never;
            return Ok(());
        }
        self.wal_use = WalState::Enabled;
        // Commit an empty turn. If redb later discards a corrupt commit, the previous one also has a mark, so
        // the loss is detected.
        self.commit(&[])
    }

    /// Commits the WAL's records and then `ops` to the database.
    fn commit(&mut self, ops: &[Op]) -> Result<(), redb::Error> {
        let mark = self.wal.next_mark(self.wal_use == WalState::Enabled);
        let txn = self.db.begin_write()?;
        {
            let mut tables = Tables { entries: txn.open_table(ENTRIES)?, meta: txn.open_table(META)? };
            self.wal.pending().into_iter().try_for_each(|record| tables.append(record))?;
            ops.iter().try_for_each(|op| tables.apply(op))?;
            if let Some(mark) = &mark {
                tables.set(WAL, &mark.encode_to_vec())?;
            }
        }
        txn.commit()?;
        if let Some(mark) = mark {
            self.wal.begin_turn(mark)?;
        }
        Ok(())
    }
}

/// Merges `ops` into one WAL record, if they are all appends and small enough.
fn small_appends(ops: &[Op]) -> Option<WalRecord> {
    if ops.iter().map(Op::bytes).sum::<usize>() > RECORD_MAX {
        return None;
    }
    ops.iter().try_fold(WalRecord::default(), |all, op| match op {
        Op::Append { record, .. } => Some(merge_records(all, record.clone())),
        _ => None,
    })
}

struct Tables<'txn> {
    entries: Table<'txn, u64, &'static [u8]>,
    meta: Table<'txn, &'static str, &'static [u8]>,
}

impl Tables<'_> {
    fn apply(&mut self, op: &Op) -> Result<(), redb::Error> {
        match op {
            Op::Append { record, .. } => self.append(record),
            Op::Vote { vote, .. } => self.set(VOTE, &wire::vote_to(vote).encode_to_vec()),
            Op::Truncate { from, .. } => Ok(self.entries.retain_in(*from.., |_, _| false)?),
            Op::Purge { upto, bytes, .. } => {
                self.set(PURGED, &wire::encode_log_id(upto))?;
                self.set(BYTES, &bytes.to_be_bytes())?;
                Ok(self.entries.retain_in(..=upto.index, |_, _| false)?)
            }
            Op::Flush { committed: Some(committed), .. } => {
                self.set(COMMITTED, &wire::encode_log_id(committed))
            }
            Op::SetLoss { loss: Some(loss), .. } => self.set(LOSS, &[*loss as u8]),
            Op::SetLoss { loss: None, .. } => Ok(self.meta.remove(LOSS).map(drop)?),
            Op::Flush { committed: None, .. } | Op::UseWal | Op::Close => Ok(()),
        }
    }

    fn append(&mut self, record: &WalRecord) -> Result<(), redb::Error> {
        for Indexed { index, entry } in &record.entries {
            self.entries.insert(index, entry.as_ref())?;
        }
        if let Some(committed) = &record.committed {
            self.set(COMMITTED, &committed.encode_to_vec())?;
        }
        self.set(BYTES, &record.log_bytes.to_be_bytes())
    }

    fn set(&mut self, key: &str, value: &[u8]) -> Result<(), redb::Error> {
        self.meta.insert(key, value)?;
        Ok(())
    }
}
