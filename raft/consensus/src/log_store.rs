//! The Raft log and the vote, in a redb file with a write-ahead file before it.
//!
//! A vote or a truncation is durable when the call returns. An append is readable when the call returns, and
//! durable when its callback runs. Callbacks run in order, and the log has no holes.
//!
//! One thread writes, and merges what has queued up into one sync. The committed index is written
//! with the next append and costs no fsync.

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
use trow_raft_disk::database_file::{DatabaseFile, Synced, Syncs};
use trow_raft_disk::reserve::Reserve;
use trow_raft_disk::write_times::WriteTimes;
use trow_raft_types::Planted;

use super::prefetch::Prefetcher;
use super::types::{LogId, TypeConfig, Vote};
use super::wire;
use crate::proto::raft::WalRecord;
use crate::proto::raft::wal_record::Indexed;
use files::Files;
use memory::Memory;
pub(crate) use reader::LogReader;
pub(crate) use salvage::Salvaged;
use verified::Verified;
use wal::Wal;
use writer::{Op, Writer};

/// The log cannot be opened.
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

// An I/O error is one of redb's too.
impl<E: Into<redb::Error>> From<E> for LogError {
    fn from(error: E) -> Self {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        match error.into() {
            redb::Error::Corrupted(how) => LogError::Corrupt(how),
            // A wrong header, or a file that is shorter than its header says.
            redb::Error::Io(error) if matches!(error.kind(), InvalidData | UnexpectedEof) => {
                LogError::Corrupt(error.to_string())
            }
            error @ redb::Error::UpgradeRequired(_) => LogError::Corrupt(error.to_string()),
            other => LogError::Database(Box::new(other)),
        }
    }
}

/// What a log may have lost although its node had acknowledged it. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Entries at its end.
    Entries = 1,
    /// Those, and the latest vote.
    EntriesAndVote = 2,
}

/// The log of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    memory: Arc<Memory>,
    db: Arc<Database>,
    pages: Verified,
    /// As it was when the log was opened.
    loss: Option<Loss>,
    writer: Arc<Writer>,
    syncs: Syncs,
    prefetcher: Arc<OnceLock<Prefetcher>>,
}

impl LogStore {
    /// Opens or makes the log at `path`, and its write-ahead file beside it.
    ///
    /// A new one gets that name when it is complete. What a crash or a full disk leaves of one would be refused for ever.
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

    /// Opens the log on any backend, for tests that cut the power.
    pub(crate) fn open_on(
        file: impl StorageBackend,
        wal: impl StorageBackend,
        planted: Planted,
    ) -> Result<LogStore, LogError> {
        let syncs = Syncs::default();
        let pages = Verified::new(file);
        let backend = Synced { inner: pages.clone(), syncs: syncs.clone() };
        // A small page cache is enough, because readers mostly want the newest entries, which are kept in
        // memory.
        let mut builder = Database::builder();
        builder.set_cache_size(8 << 20);
        // By default redb verifies its checksums only after a crash. A corrupt entry would be applied, and sent to others.
        let db = Arc::new(builder.set_check_integrity_on_open(true).create_with_backend(backend)?);
        let wal = Wal::open(Box::new(Synced { inner: wal, syncs: syncs.clone() }), table::wal_mark(&db)?)?;
        let files = Files::recover(db.clone(), wal, table::load(&db)?.loss.is_some())?;
        let loaded = table::load(&db)?;
        let (loss, memory) = (loaded.loss, Arc::new(Memory::new(loaded)));
        let writer = Arc::new(Writer::start(files, memory.clone(), syncs.clone(), planted)?);
        Ok(LogStore { memory, db, pages, loss, writer, syncs, prefetcher: Arc::default() })
    }

    /// What the log may have lost before it was opened. Every later start finds that too, until [`LogStore::clear_loss`].
    pub(crate) fn loss_at_start(&self) -> Option<Loss> {
        self.loss
    }

    /// Records that the log is complete again, once everything queued so far is durable.
    pub(crate) async fn clear_loss(&self) -> io::Result<()> {
        self.wait(|done| Op::SetLoss { loss: None, done }).await
    }

    /// Checks that no page of the database has changed on disk since the start. Blocks.
    pub(crate) fn verify(&self) -> io::Result<()> {
        self.pages.verify_all()
    }

    /// The last entry, which need not be durable yet.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.memory.log_state().last_log_id
    }

    /// Lets small appends go to the write-ahead file. Versions below [`WAL_LEVEL`](trow_raft_types::command::WAL_LEVEL) would miss
    /// them after a crash, so the caller must know that those refuse this directory.
    pub(crate) fn use_wal(&self) {
        // It fails only if the log is closed.
        let _ = self.writer.send(Op::UseWal);
    }

    /// From now on `prefetcher` hears what is appended.
    pub(crate) fn prefetch_with(&self, prefetcher: Prefetcher) {
        // It is set only once. A second one would read the same rows.
        let _ = self.prefetcher.set(prefetcher);
    }

    /// Whether this node ever voted or stored an entry.
    pub(crate) fn is_used(&self) -> bool {
        self.memory.is_used()
    }

    /// The vote on disk. Consensus answers nobody under a later one before it is here.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.memory.vote()
    }

    /// One past the highest index that is durable; changes with each commit.
    pub(crate) fn flushed(&self) -> watch::Receiver<u64> {
        self.memory.flushed()
    }

    /// fsyncs since the start of the process.
    pub(crate) fn fsyncs(&self) -> u64 {
        self.syncs.count.load(Ordering::Relaxed)
    }

    /// Keeps at most this many bytes of the newest entries in memory, and so on disk when the log is cut.
    pub(crate) fn keep_at_most(&self, bytes: u64) {
        self.memory.keep_at_most(bytes);
    }

    /// How long the fsyncs took.
    pub(crate) fn fsync_seconds(&self) -> Histogram {
        self.syncs.seconds.clone()
    }

    /// How long the commits take.
    pub(crate) fn write_times(&self) -> WriteTimes {
        self.writer.times.clone()
    }

    /// Whether the entries up to `index` are gone from the file, and so from memory. Blocks.
    pub(crate) fn is_cut_through(&self, index: u64) -> Result<bool, LogError> {
        Ok(table::load(&self.db)?.purged.is_some_and(|purged| purged.index >= index))
    }

    /// Bytes of entries that were appended and not purged.
    pub(crate) fn bytes(&self) -> u64 {
        self.memory.bytes()
    }

    /// The first of the newest entries, which stay when the log is cut. None until there are enough of them.
    pub(crate) fn newest_from(&self) -> Option<u64> {
        self.memory.newest_from()
    }

    /// Waits until everything queued so far is durable.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        self.wait(|done| Op::Flush { committed: self.memory.take_committed(), done }).await
    }

    /// Ends the writer when it has done what is queued. The file is closed with the last clone.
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
        // A single entry holds up no others, and waking the thread would take longer than reading its rows.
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
