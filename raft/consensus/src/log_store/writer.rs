//! The log writer thread. It persists all queued operations in order with one fsync, and then notifies their
//! callers.
//!
//! Because of this group commit, a slow disk increases latency but does not limit throughput: the next batch
//! accumulates during each fsync. An error terminates the process, because a log that may have gaps must not
//! acknowledge anything.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use trow_raft_disk::database_file::FsyncStats;
use trow_raft_disk::fatal;
use trow_raft_disk::write_times::WriteTimes;
use trow_raft_types::{Planted, Variant};

use super::Loss;
use super::files::Files;
use super::memory::Memory;
use crate::proto::raft::WalRecord;
use crate::types::{LogId, TypeConfig, Vote};

/// The approximate maximum size of one group commit, in bytes.
const GROUP_COMMIT_MAX: usize = 16 << 20;

/// A write operation. `done` or `callback` is notified when it is durable.
pub(super) enum Op {
    Append {
        record: WalRecord,
        callback: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<()>,
    },
    /// Removes the entries from `from` on.
    Truncate {
        from: u64,
        done: oneshot::Sender<()>,
    },
    /// Removes the entries up to and including `upto`.
    Purge {
        upto: LogId,
        /// The size of the remaining log, in bytes.
        bytes: u64,
        done: oneshot::Sender<()>,
    },
    Flush {
        committed: Option<LogId>,
        done: oneshot::Sender<()>,
    },
    /// Records that the log may have lost data, or that it is complete again.
    SetLoss {
        loss: Option<Loss>,
        done: oneshot::Sender<()>,
    },
    /// Enables the WAL for small appends.
    UseWal,
    Close,
}

impl Op {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Op::Append { record, .. } => record.entries.iter().map(|indexed| indexed.entry.len()).sum(),
            _ => 0,
        }
    }

    /// Returns whether a planted bug skips this operation's fsync.
    fn skips_fsync(&self, planted: Planted) -> bool {
        match self {
            Op::Append { .. } => planted.is(Variant::SkipFsyncLogAppend),
            Op::Vote { .. } => planted.is(Variant::SkipFsyncVote),
            // Rule C5 of `docs/development/protocol.md` has two parts: truncation is durable, and a checkpoint waits
            // for the log.
            Op::Truncate { .. } => {
                planted.is(Variant::SkipFsyncTruncate) || planted.is(Variant::C5CheckpointAhead)
            }
            _ => false,
        }
    }
}

pub(super) struct Writer {
    queue: Mutex<Sender<Op>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    planted: Planted,
    /// The latency of its writes.
    pub(super) times: WriteTimes,
}

impl Writer {
    pub(super) fn start(
        files: Files,
        memory: Arc<Memory>,
        syncs: FsyncStats,
        planted: Planted,
    ) -> io::Result<Writer> {
        let (queue, ops) = channel();
        let times = WriteTimes::default();
        let timed = times.clone();
        let run = move || run(files, &memory, &syncs, &timed, planted, &ops);
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(run)?;
        Ok(Writer { queue: Mutex::new(queue), thread: Mutex::new(Some(thread)), planted, times })
    }

    pub(super) fn planted(&self) -> Planted {
        self.planted
    }

    pub(super) fn send(&self, op: Op) -> io::Result<()> {
        let queue = self.queue.lock();
        queue.send(op).map_err(|_| io::Error::other("the log writer has stopped"))
    }

    pub(super) fn close(&self) {
        let _ = self.send(Op::Close);
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.close();
    }
}

fn run(
    mut files: Files,
    memory: &Memory,
    syncs: &FsyncStats,
    times: &WriteTimes,
    planted: Planted,
    queue: &Receiver<Op>,
) {
    while let Ok(first) = queue.recv() {
        let mut bytes = first.bytes();
        let mut ops = vec![first];
        while bytes < GROUP_COMMIT_MAX
            && let Ok(op) = queue.try_recv()
        {
            bytes += op.bytes();
            ops.push(op);
        }
        let close = ops.iter().any(|op| matches!(op, Op::Close));
        let unsynced = ops.iter().all(|op| op.skips_fsync(planted));
        syncs.skip.store(unsynced, Ordering::SeqCst);
        if let Err(error) = times.time(|| files.write(&ops, memory.tail_limit())) {
            fatal("Raft log write", &error);
        }
        if let Some(end) = log_end_after(&ops) {
            memory.mark_flushed(end, files.first_in_wal());
        }
        ops.into_iter().for_each(notify_caller);
        syncs.skip.store(false, Ordering::SeqCst);
        if close {
            return;
        }
    }
}

/// Returns the last log index after `ops` plus one, or `None` if no operation extends the log.
fn log_end_after(ops: &[Op]) -> Option<u64> {
    ops.iter().fold(None, |end, op| match op {
        Op::Append { record, .. } => record.entries.last().map(|last| last.index + 1).or(end),
        Op::Truncate { from, .. } => end.map(|end| end.min(*from)),
        Op::Purge { upto, .. } => end.max(Some(upto.index + 1)),
        _ => end,
    })
}

fn notify_caller(op: Op) {
    match op {
        Op::Append { callback, .. } => callback.io_completed(Ok(())),
        Op::Vote { done, .. }
        | Op::Truncate { done, .. }
        | Op::Purge { done, .. }
        | Op::SetLoss { done, .. }
        | Op::Flush { done, .. } => {
            // Sending fails if the caller has stopped waiting.
            let _ = done.send(());
        }
        Op::UseWal | Op::Close => {}
    }
}
