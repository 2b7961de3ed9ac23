//! The in-memory state of the log: its first and last IDs, the vote, and a tail of the newest entries.
//!
//! The tail contains every entry that is not yet in the database, so an append is readable immediately. Older
//! entries are cached up to a size limit, because followers and the state machine mostly read recent ones.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use openraft::storage::LogState;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::table::Loaded;
use crate::types::{LogId, TypeConfig, Vote};

/// The size limit for durable entries in the tail, in bytes, unless [`Memory::limit_tail_bytes`] lowers it.
const TAIL_BYTES_MAX: usize = 12 << 20;

pub(super) struct Memory {
    inner: Mutex<Inner>,
    flushed: watch::Sender<u64>,
}

struct Inner {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
    /// Whether `committed` has yet to be persisted.
    committed_is_dirty: bool,
    /// The newest entries, contiguous and ending with `last`.
    tail: VecDeque<(LogId, Bytes)>,
    tail_bytes: usize,
    /// The size limit for durable entries in the tail, in bytes.
    tail_limit: usize,
    /// Whether any entry has been evicted from the tail.
    tail_is_full: bool,
    log_bytes: u64,
}

impl Memory {
    pub(super) fn new(loaded: Loaded) -> Memory {
        let flushed = watch::Sender::new(loaded.last.map_or(0, |id| id.index + 1));
        let inner = Inner {
            vote: loaded.vote,
            purged: loaded.purged,
            last: loaded.last,
            committed: loaded.committed,
            committed_is_dirty: false,
            tail: VecDeque::new(),
            tail_bytes: 0,
            tail_limit: TAIL_BYTES_MAX,
            tail_is_full: false,
            log_bytes: loaded.bytes,
        };
        Memory { inner: Mutex::new(inner), flushed }
    }

    pub(super) fn limit_tail_bytes(&self, bytes: u64) {
        let mut inner = self.inner.lock();
        inner.tail_limit = inner.tail_limit.min(usize::try_from(bytes).unwrap_or(usize::MAX));
    }

    /// Returns the size limit for durable entries in the tail, in bytes.
    pub(super) fn tail_limit(&self) -> usize {
        self.inner.lock().tail_limit
    }

    pub(super) fn is_used(&self) -> bool {
        let inner = self.inner.lock();
        inner.vote.is_some() || inner.last.is_some()
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        self.inner.lock().vote
    }

    pub(super) fn set_vote(&self, vote: Vote) {
        self.inner.lock().vote = Some(vote);
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        self.inner.lock().committed
    }

    pub(super) fn set_committed(&self, committed: Option<LogId>) {
        let mut inner = self.inner.lock();
        inner.committed_is_dirty |= inner.committed != committed;
        inner.committed = committed;
    }

    /// Returns the committed log ID if it has not been persisted yet. The caller must write it.
    pub(super) fn take_committed(&self) -> Option<LogId> {
        let mut inner = self.inner.lock();
        if std::mem::take(&mut inner.committed_is_dirty) { inner.committed } else { None }
    }

    pub(super) fn log_state(&self) -> LogState<TypeConfig> {
        let inner = self.inner.lock();
        LogState { last_purged_log_id: inner.purged, last_log_id: inner.last }
    }

    pub(super) fn flushed(&self) -> watch::Receiver<u64> {
        self.flushed.subscribe()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.inner.lock().log_bytes
    }

    /// Returns the first index of the tail, once the tail is full. The tail is empty at startup.
    pub(super) fn tail_start(&self) -> Option<u64> {
        let inner = self.inner.lock();
        // The tail may be empty, because a single entry can exceed the limit.
        let after_last = inner.last.map(|id| id.index + 1);
        let first = inner.tail.front().map(|(id, _)| id.index).or(after_last);
        first.filter(|_| inner.tail_is_full)
    }

    /// Appends `entries` and returns the new size of the log in bytes.
    pub(super) fn append(&self, entries: &[(LogId, Bytes)]) -> u64 {
        let mut inner = self.inner.lock();
        for (id, bytes) in entries {
            inner.tail_bytes += bytes.len();
            inner.log_bytes += bytes.len() as u64;
            inner.last = Some(*id);
            inner.tail.push_back((*id, bytes.clone()));
        }
        inner.log_bytes
    }

    pub(super) fn truncate_after(&self, last: Option<LogId>) {
        let mut inner = self.inner.lock();
        let keep = |id: &LogId| last.is_some_and(|last| id.index <= last.index);
        while inner.tail.back().is_some_and(|(id, _)| !keep(id)) {
            if let Some((_, bytes)) = inner.tail.pop_back() {
                inner.tail_bytes -= bytes.len();
            }
        }
        inner.last = last.min(inner.last).max(inner.purged);
        self.flushed.send_if_modified(|flushed| {
            let end = last.map_or(0, |id| id.index + 1);
            std::mem::replace(flushed, end.min(*flushed)) > end
        });
    }

    /// Purges the entries up to `upto` and returns the remaining size of the log in bytes. Entries before the
    /// tail are assumed to be of equal size.
    pub(super) fn purge(&self, upto: LogId) -> u64 {
        let mut inner = self.inner.lock();
        let after = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let tail_from = inner.tail.front().map_or(after(inner.last), |(id, _)| id.index);
        let older = tail_from.saturating_sub(after(inner.purged));
        let older_left = tail_from.saturating_sub(after(Some(upto))).min(older);
        let older_bytes = inner.log_bytes.saturating_sub(inner.tail_bytes as u64) / older.max(1) * older_left;
        while inner.tail.front().is_some_and(|(id, _)| id.index <= upto.index) {
            if let Some((_, bytes)) = inner.tail.pop_front() {
                inner.tail_bytes -= bytes.len();
            }
        }
        inner.purged = inner.purged.max(Some(upto));
        // Compare by index, because an installed snapshot may end in an older term than the entries that it
        // replaces.
        if inner.last.is_none_or(|last| last.index <= upto.index) {
            inner.last = Some(upto);
        }
        inner.log_bytes = older_bytes + inner.tail_bytes as u64;
        inner.log_bytes
    }

    /// Marks all entries below `end` as durable, and evicts the oldest entries that exceed the tail limit.
    /// Entries from `first_in_wal` on are kept, because readers do not read the WAL.
    pub(super) fn mark_flushed(&self, end: u64, first_in_wal: Option<u64>) {
        let mut inner = self.inner.lock();
        // The log may have been truncated during the write.
        let end = end.min(inner.last.map_or(0, |id| id.index + 1));
        self.flushed.send_if_modified(|flushed| std::mem::replace(flushed, end.max(*flushed)) < end);
        let readable = end.min(first_in_wal.unwrap_or(end));
        while inner.tail_bytes > inner.tail_limit
            && inner.tail.front().is_some_and(|(id, _)| id.index < readable)
        {
            if let Some((_, bytes)) = inner.tail.pop_front() {
                inner.tail_bytes -= bytes.len();
                inner.tail_is_full = true;
            }
        }
    }

    /// Splits `range` into the part that must be read from disk and the entries that are in memory.
    pub(super) fn read(&self, range: Range<u64>, max_bytes: usize) -> (Range<u64>, Vec<Bytes>) {
        let inner = self.inner.lock();
        let end = range.end.min(inner.last.map_or(0, |id| id.index + 1));
        let start = range.start.max(inner.purged.map_or(0, |id| id.index + 1));
        let first = inner.tail.front().map_or(end, |(id, _)| id.index);
        let on_disk = start..end.min(first).max(start);
        let mut in_memory = Vec::new();
        let mut bytes = 0;
        if on_disk.is_empty() || max_bytes == usize::MAX {
            let skip = (start.max(first) - first) as usize;
            for (_, entry) in inner.tail.iter().skip(skip).take_while(|(id, _)| id.index < end) {
                bytes += entry.len();
                if !in_memory.is_empty() && bytes > max_bytes {
                    break;
                }
                in_memory.push(entry.clone());
            }
        }
        (on_disk, in_memory)
    }
}
