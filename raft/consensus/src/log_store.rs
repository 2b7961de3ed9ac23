//! Stores the Raft log and the vote in a redb database, fronted by a write-ahead log (WAL).
//!
//! A vote or truncation is durable when the call returns. An append is readable when the call returns, and
//! durable when its callback runs. Callbacks run in order, and the log has no gaps.
//!
//! A single writer thread batches queued operations into one fsync. The commit index is written with the next
//! append and needs no fsync of its own.

mod files;
pub(super) mod frame;
mod memory;
mod reader;
mod salvage;
mod table;
mod verified;
mod wal;
mod writer;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::{fs, io};

use openraft::alias::LogIdOf;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use prometheus_client::metrics::histogram::Histogram;
use redb::{Database, StorageBackend};
use tokio::sync::{oneshot, watch};
use trow_raft_disk::database_file::{DatabaseFile, FsyncStats, SyncedBackend};
use trow_raft_disk::reserve::Reserve;
use trow_raft_disk::write_times::WriteTimes;
use trow_raft_types::Planted;

use crate::prefetch::Prefetcher;
use crate::proto::raft::WalRecord;
use crate::proto::raft::wal_record::Indexed;
use crate::types::{LogId, TypeConfig, Vote};
use crate::wire;
use files::Files;
use memory::Memory;
pub(crate) use reader::LogReader;
pub(crate) use salvage::Salvaged;
use verified::VerifiedBackend;
use wal::Wal;
use writer::{Op, Writer};

/// An error opening the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error("file: {0}")]
    Database(Box<redb::Error>),
    #[error("{0}")]
    Corrupt(String),
    #[error(
        "the node crashed, and log.wal, which has the newest entries, is missing, truncated or from another log; if it was \
         moved, move it back, but never use an older copy"
    )]
    WalLost,
    #[error("content: {0}")]
    Content(#[from] wire::WireError),
}

// This also covers I/O errors, which convert into `redb::Error`.
impl<E: Into<redb::Error>> From<E> for LogError {
    fn from(error: E) -> Self {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        match error.into() {
            redb::Error::Corrupted(how) => LogError::Corrupt(how),
            // An invalid header, or a file that is shorter than its header claims.
            redb::Error::Io(error) if matches!(error.kind(), InvalidData | UnexpectedEof) => {
                LogError::Corrupt(error.to_string())
            }
            error @ redb::Error::UpgradeRequired(_) => LogError::Corrupt(error.to_string()),
            other => LogError::Database(Box::new(other)),
        }
    }
}

/// Acknowledged data that the log may have lost. The discriminants are stored on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Entries at the end of the log.
    Entries = 1,
    /// Entries at the end of the log, and the latest vote.
    EntriesAndVote = 2,
}

/// A node's Raft log. Clones share the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    memory: Arc<Memory>,
    db: Arc<Database>,
    pages: VerifiedBackend,
    /// The loss that was recorded when the log was opened.
    loss: Option<Loss>,
    writer: Arc<Writer>,
    syncs: FsyncStats,
    prefetcher: Arc<OnceLock<Prefetcher>>,
}

impl LogStore {
    /// Opens or creates the log at `path`, and the WAL next to it.
    ///
    /// A new log is renamed to `path` only when it is complete. A partial file left by a crash or a full disk
    /// would otherwise be rejected at every startup.
    pub(crate) fn open(path: &Path, reserve: Arc<Reserve>, planted: Planted) -> Result<LogStore, LogError> {
        let wal = DatabaseFile::open(&path.with_extension("wal"), reserve.clone())?;
        if fs::metadata(path).is_ok_and(|found| found.len() > 0) {
            return LogStore::open_on(DatabaseFile::open(path, reserve)?, wal, planted);
        }
        let fresh = path.with_added_extension("new");
        match fs::remove_file(&fresh) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        let log = LogStore::open_on(DatabaseFile::open(&fresh, reserve)?, wal, planted)?;
        fs::rename(&fresh, path)?;
        if let Some(dir) = path.parent() {
            fs::File::open(dir)?.sync_all()?;
        }
        Ok(log)
    }

    /// Opens the log on arbitrary backends, for power loss tests.
    pub(crate) fn open_on(
        file: impl StorageBackend,
        wal: impl StorageBackend,
        planted: Planted,
    ) -> Result<LogStore, LogError> {
        let syncs = FsyncStats::default();
        let pages = VerifiedBackend::new(file);
        let backend = SyncedBackend { inner: pages.clone(), syncs: syncs.clone() };
        // A small page cache is enough, because most reads are for the newest entries, which are kept in memory.
        let mut builder = Database::builder();
        builder.set_cache_size(8 << 20);
        // By default, redb verifies checksums only after a crash. A corrupt entry would then be applied and
        // replicated.
        let db = Arc::new(builder.set_check_integrity_on_open(true).create_with_backend(backend)?);
        let wal =
            Wal::open(Box::new(SyncedBackend { inner: wal, syncs: syncs.clone() }), table::wal_mark(&db)?)?;
        let files = Files::recover(db.clone(), wal, table::load(&db)?.loss.is_some())?;
        let loaded = table::load(&db)?;
        let (loss, memory) = (loaded.loss, Arc::new(Memory::new(loaded)));
        let writer = Arc::new(Writer::start(files, memory.clone(), syncs.clone(), planted)?);
        Ok(LogStore { memory, db, pages, loss, writer, syncs, prefetcher: Arc::default() })
    }

    /// Returns the data that the log may have lost before it was opened. The loss is reported at every startup
    /// until [`LogStore::clear_loss`] is called.
    pub(crate) fn loss_at_start(&self) -> Option<Loss> {
        self.loss
    }

    /// Records that the log is complete again, once everything queued so far is durable.
    pub(crate) async fn clear_loss(&self) -> io::Result<()> {
        self.wait(|done| Op::SetLoss { loss: None, done }).await
    }

    /// Checks that no database page has been corrupted on disk since startup. Blocks.
    pub(crate) fn verify(&self) -> io::Result<()> {
        self.pages.verify_all()
    }

    /// Returns the ID of the last entry, which may not be durable yet.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.memory.log_state().last_log_id
    }

    /// Enables the WAL for small appends. Versions below [`WAL_LEVEL`](trow_raft_types::command::WAL_LEVEL) would miss
    /// those appends after a crash, so the caller must ensure that they refuse to open this directory.
    pub(crate) fn use_wal(&self) {
        // Sending fails only if the log is closed.
        let _ = self.writer.send(Op::UseWal);
    }

    /// Registers `prefetcher` to be notified of appended entries.
    pub(crate) fn set_prefetcher(&self, prefetcher: Prefetcher) {
        // Only the first prefetcher is kept. A second one would read the same rows.
        let _ = self.prefetcher.set(prefetcher);
    }

    /// Returns whether this node has ever voted or stored an entry.
    pub(crate) fn is_used(&self) -> bool {
        self.memory.is_used()
    }

    /// Returns the persisted vote. Consensus sends no response under a later vote until that vote is persisted.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.memory.vote()
    }

    /// Returns a watch of the highest durable index plus one, which is updated after each write.
    pub(crate) fn flushed(&self) -> watch::Receiver<u64> {
        self.memory.flushed()
    }

    /// Returns the number of fsyncs since the process started.
    pub(crate) fn fsyncs(&self) -> u64 {
        self.syncs.count.load(Ordering::Relaxed)
    }

    /// Limits the size of the in-memory tail of the log, which is also retained on disk by log compaction.
    pub(crate) fn limit_tail_bytes(&self, bytes: u64) {
        self.memory.limit_tail_bytes(bytes);
    }

    /// Returns the histogram of fsync durations.
    pub(crate) fn fsync_seconds(&self) -> Histogram {
        self.syncs.seconds.clone()
    }

    /// Returns the latency statistics of log writes.
    pub(crate) fn write_times(&self) -> WriteTimes {
        self.writer.times.clone()
    }

    /// Returns whether all entries up to `index` have been purged from the database, and thus from memory.
    /// Blocks.
    pub(crate) fn is_purged_through(&self, index: u64) -> Result<bool, LogError> {
        Ok(table::load(&self.db)?.purged.is_some_and(|purged| purged.index >= index))
    }

    /// Returns the total size in bytes of the entries that have not been purged.
    pub(crate) fn bytes(&self) -> u64 {
        self.memory.bytes()
    }

    /// Returns the first index of the in-memory tail, which log compaction retains. Returns `None` until the
    /// tail is full.
    pub(crate) fn tail_start(&self) -> Option<u64> {
        self.memory.tail_start()
    }

    /// Waits until everything queued so far is durable.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        self.wait(|done| Op::Flush { committed: self.memory.take_committed(), done }).await
    }

    /// Stops the writer after it has finished the queued operations. The file is closed when the last clone is
    /// dropped.
    pub(crate) fn close(&self) {
        self.writer.close();
    }

    async fn wait(&self, op: impl FnOnce(oneshot::Sender<()>) -> Op) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.writer.send(op(done))?;
        wait.await.map_err(|_| io::Error::other("the log writer has stopped"))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<super::types::Entry>, io::Error>
    where
        RB: std::ops::RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        self.get_log_reader().await.try_get_log_entries(range).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.memory.vote())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(self.memory.log_state())
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader::new(self.db.clone(), self.memory.clone(), self.writer.planted())
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        self.wait(|done| Op::Vote { vote, done }).await?;
        self.memory.set_vote(vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<TypeConfig>>) -> Result<(), io::Error> {
        self.memory.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<TypeConfig>>, io::Error> {
        Ok(self.memory.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = super::types::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        // A single entry delays no others, and waking the prefetcher would take longer than reading its rows.
        if let Some(prefetcher) = self.prefetcher.get().filter(|_| entries.len() > 1) {
            prefetcher.prefetch(&entries);
        }
        let entries: Vec<_> =
            entries.iter().map(|entry| (entry.log_id(), wire::encode_entry(entry))).collect();
        let record = WalRecord {
            log_bytes: self.memory.append(&entries),
            committed: self.memory.take_committed().as_ref().map(wire::log_id_to),
            entries: entries.into_iter().map(|(id, entry)| Indexed { index: id.index, entry }).collect(),
        };
        self.writer.send(Op::Append { record, callback })
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> Result<(), io::Error> {
        self.memory.truncate_after(last);
        self.wait(|done| Op::Truncate { from: last.map_or(0, |id| id.index + 1), done }).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let bytes = self.memory.purge(upto);
        self.wait(|done| Op::Purge { upto, bytes, done }).await
    }
}
