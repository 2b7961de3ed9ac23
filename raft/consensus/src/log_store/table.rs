//! The tables of the log database, and the state that is loaded from them at startup.

use bytes::Bytes;
use openraft::entry::RaftEntry;
use prost::Message;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use super::{LogError, Loss};
use crate::proto::raft as pb;
use crate::types::{LogId, Vote};
use crate::wire;

/// index → entry
pub(super) const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entry");
/// `vote`, `purged`, `committed`, `bytes`, `wal`, `loss`
pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
pub(super) const VOTE: &str = "vote";
pub(super) const PURGED: &str = "purged";
pub(super) const COMMITTED: &str = "committed";
/// The total size of all entries, which triggers log compaction. Stored so that startup need not read them.
pub(super) const BYTES: &str = "bytes";
/// Present only if the WAL has ever been used.
pub(super) const WAL: &str = "wal";
/// Present only while the log may lack data that the node has acknowledged. Earlier versions ignore it.
pub(super) const LOSS: &str = "loss";

/// The log state that is read when the database is opened.
#[derive(Default)]
pub(super) struct Loaded {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub committed: Option<LogId>,
    pub last: Option<LogId>,
    pub bytes: u64,
    pub loss: Option<Loss>,
}

/// Reads the log state, or creates the tables if the database is new.
pub(super) fn load(db: &Database) -> Result<Loaded, LogError> {
    let txn = db.begin_read()?;
    let Ok(meta) = txn.open_table(META) else {
        drop(txn);
        let txn = db.begin_write()?;
        txn.open_table(META)?;
        txn.open_table(ENTRIES)?;
        txn.commit()?;
        return Ok(Loaded::default());
    };
    let log_id = |key| -> Result<Option<LogId>, LogError> {
        let value = meta.get(key)?;
        Ok(value.map(|value| wire::decode_log_id(value.value())).transpose()?)
    };
    let (purged, committed) = (log_id(PURGED)?, log_id(COMMITTED)?);
    let vote = match meta.get(VOTE)? {
        Some(value) => {
            Some(wire::vote_from(Some(pb::Vote::decode(value.value()).map_err(wire::WireError::from)?))?)
        }
        None => None,
    };
    let last = match txn.open_table(ENTRIES)?.last()? {
        Some((_, entry)) => Some(wire::decode_entry(Bytes::copy_from_slice(entry.value()))?.log_id()),
        None => None,
    };
    let bytes = meta.get(BYTES)?.and_then(|value| value.value().try_into().ok());
    let bytes = bytes.map_or(0, u64::from_be_bytes);
    let loss = meta.get(LOSS)?.map(|value| match value.value() == [Loss::Entries as u8] {
        true => Loss::Entries,
        false => Loss::EntriesAndVote,
    });
    // A log without entries ends at the last purged ID.
    Ok(Loaded { vote, purged, committed, last: last.or(purged), bytes, loss })
}

/// Reads the database's WAL mark.
pub(super) fn wal_mark(db: &Database) -> Result<Option<pb::WalMark>, LogError> {
    let meta = match db.begin_read()?.open_table(META) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
        meta => meta?,
    };
    let mark = meta.get(WAL)?.map(|value| pb::WalMark::decode(value.value()));
    Ok(mark.transpose().map_err(wire::WireError::from)?)
}

#[cfg(test)]
mod tests {
    use redb::TableHandle as _;
    use redb::backends::InMemoryBackend;

    use super::*;

    /// Without a mark the entries of the write-ahead file are left out.
    #[test]
    fn a_mark_that_cannot_be_read_is_not_taken_for_none() {
        let mark_after = |change: fn(&redb::WriteTransaction)| {
            let db = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
            let write = db.begin_write().unwrap();
            change(&write);
            write.commit().unwrap();
            wal_mark(&db)
        };
        assert!(mark_after(|_| ()).unwrap().is_none());
        let other_table = |write: &redb::WriteTransaction| {
            write.open_table(TableDefinition::<u8, u8>::new(META.name())).unwrap();
        };
        assert!(mark_after(other_table).is_err());
        let other_bytes = |write: &redb::WriteTransaction| {
            write.open_table(META).unwrap().insert(WAL, [0xff].as_slice()).unwrap();
        };
        assert!(mark_after(other_bytes).is_err());
    }
}
