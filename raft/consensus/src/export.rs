//! Exports the metadata store to a snapshot file, which concurrent transfers share.
//!
//! The file is written when the first member needs it. The export has a deadline that scales with its size,
//! because the state file cannot reuse changed pages while the rows are read. The file is deleted
//! [`LINGER`] after the last transfer.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, watch};
use trow_raft_state::{Exported, FORMAT, State, StateError, View};

use crate::meter::{Direction, Meter};
use crate::proto::raft as pb;
use crate::proto::raft::snapshot_part::Part;
use crate::state_files::StateFiles;
use crate::types::{SnapshotMeta, Vote};
use crate::wire;

/// The size of a snapshot part in bytes.
const PART_SIZE: usize = 256 << 10;
/// The time allowed for an export, plus one second per [`WRITE_RATE`] bytes written.
const BASE_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const WRITE_RATE: u64 = 4 << 20;
/// How long the file is kept after a transfer, for reuse by other members.
pub(crate) const LINGER: Duration = Duration::from_secs(30);
const ABORT_REASON: &str = "an image was purged after the snapshot was taken";

/// A snapshot of the metadata store, written to a file on first use.
pub(crate) struct Export {
    /// The snapshot's last log ID and membership.
    pub(crate) meta: SnapshotMeta,
    path: PathBuf,
    files: Arc<StateFiles>,
    meter: Meter,
    /// The source of the rows, until writing starts.
    view: Mutex<Option<View>>,
    /// The result of writing the file, once available.
    written: watch::Sender<Option<Result<Exported, Arc<str>>>>,
    /// Signals the writer and the senders to stop.
    aborted: Arc<AtomicBool>,
    /// The number of references that only cache the file and do not need the log.
    cache_refs: AtomicUsize,
}

/// The latest export, shared between transfers.
#[derive(Default)]
pub(super) struct SharedExport {
    /// The exports that may still be in use, oldest first.
    exports: Mutex<Vec<Weak<Export>>>,
    /// The index up to which this process has compacted the log.
    compacted: AtomicU64,
}

impl SharedExport {
    /// See [`Machine::prepare_compaction`](crate::state_machine::Machine::prepare_compaction).
    pub(super) fn prepare_compaction(&self, index: u64, may_wait: bool) -> u64 {
        let made = self.exports.lock();
        let sent = made.last().and_then(Weak::upgrade).filter(|export| may_wait && export.needs_log());
        let sent = sent.map_or(u64::MAX, |export| export.index());
        let upto = index.min(sent);
        self.compacted.fetch_max(upto, Ordering::Relaxed);
        upto
    }

    /// Returns the latest export if it includes the entry `at_least` and the log still has all later entries.
    /// Otherwise, creates one with `make`.
    pub(super) fn get(
        &self,
        at_least: u64,
        make: impl FnOnce() -> io::Result<Option<Export>>,
    ) -> io::Result<Option<Arc<Export>>> {
        let mut made = self.exports.lock();
        let at_least = at_least.max(self.compacted.load(Ordering::Relaxed));
        if let Some(export) = made.last().and_then(Weak::upgrade).filter(|export| export.is_usable(at_least))
        {
            return Ok(Some(export));
        }
        let Some(export) = make()?.map(Arc::new) else { return Ok(None) };
        made.retain(|older| older.strong_count() > 0);
        made.push(Arc::downgrade(&export));
        Ok(Some(export))
    }

    /// See [`Machine::drop_exports_before`](crate::state_machine::Machine::drop_exports_before).
    pub(super) fn drop_before(&self, index: u64) -> io::Result<()> {
        let made = self.exports.lock().clone();
        let all = made.iter().filter_map(Weak::upgrade);
        all.filter(|export| export.index() < index).try_for_each(|export| export.abort())
    }
}

impl Export {
    /// Creates an export of `view` at position `meta`. Its file will be written to the directory of `files`.
    pub(super) fn new(meta: SnapshotMeta, view: View, files: Arc<StateFiles>, meter: Meter) -> Export {
        let (view, written) = (Mutex::new(Some(view)), watch::Sender::new(None));
        let path = files.temp_path("export");
        let (given_up, keepers) = (Arc::default(), AtomicUsize::new(0));
        Export { meta, path, files, meter, view, written, aborted: given_up, cache_refs: keepers }
    }

    /// Returns the index of the snapshot's last entry.
    pub(crate) fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index)
    }

    /// Returns whether the export includes the entry `at_least` and has not failed.
    fn is_usable(&self, at_least: u64) -> bool {
        self.index() >= at_least && !matches!(*self.written.borrow(), Some(Err(_)))
    }

    /// Drops the view, deletes the file and aborts the transfers.
    fn abort(&self) -> io::Result<()> {
        self.aborted.store(true, Ordering::Relaxed);
        if self.take().is_some() {
            self.written.send_replace(Some(Err(ABORT_REASON.into())));
        }
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Takes the view, for a caller that needs no file. The export cannot be sent afterwards.
    pub(crate) fn into_view(self: Arc<Self>) -> Option<View> {
        let view = self.take()?;
        self.written.send_replace(Some(Err("the snapshot was already consumed".into())));
        Some(view)
    }

    fn take(&self) -> Option<View> {
        self.view.lock().take()
    }

    /// Waits until the file is written. The first call starts the write.
    pub(crate) async fn written(&self) -> Result<Exported, Arc<str>> {
        if let Some(view) = self.take() {
            let (path, given_up, written) = (self.path.clone(), self.aborted.clone(), self.written.clone());
            let files = self.files.clone();
            // Spawn a task, because other callers may still need the file if this one is cancelled.
            tokio::spawn(async move {
                let write = move || write(&view, &path, &given_up, &files);
                let result = match tokio::task::spawn_blocking(write).await {
                    Ok(result) => result.map_err(|error| error.to_string()),
                    Err(error) => Err(error.to_string()),
                };
                written.send_replace(Some(result.map_err(Arc::from)));
            });
        }
        let mut written = self.written.subscribe();
        let result = written.wait_for(Option::is_some).await;
        let result = result.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err("the node is shutting down".into()))
    }

    /// Sends the header, the rows and the digest to `to`. Stops early if the receiver is dropped.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or with [`io::ErrorKind::TimedOut`] if a part is not accepted within
    /// `idle`.
    pub(crate) async fn send<T>(
        &self,
        (rows, vote, term_starts): (&Exported, Option<&Vote>, Vec<pb::LogId>),
        (to, part_of): (&mpsc::Sender<T>, impl Fn(pb::SnapshotPart) -> T),
        idle: Duration,
    ) -> io::Result<()> {
        let mut file = tokio::fs::File::open(&self.path).await?;
        let mut next = Some(Part::Header(pb::SnapshotHeader {
            vote: vote.map(wire::vote_to),
            last_log_id: self.meta.last_log_id.as_ref().map(wire::log_id_to),
            membership: Some(wire::stored_membership_to(&self.meta.last_membership)),
            format: FORMAT,
            size: rows.len,
            term_starts,
        }));
        while let Some(part) = next.take() {
            if self.aborted.load(Ordering::Relaxed) {
                return Err(io::Error::other(ABORT_REASON));
            }
            let last = matches!(part, Part::Digest(_));
            match tokio::time::timeout(idle, to.send(part_of(pb::SnapshotPart { part: Some(part) }))).await {
                Ok(Ok(())) => {}
                // The receiver disconnected or responded early. Its reply indicates which.
                Ok(Err(_)) => return Ok(()),
                Err(_) => return Err(io::ErrorKind::TimedOut.into()),
            }
            if !last {
                let mut buffer = vec![0; PART_SIZE];
                let read = file.read(&mut buffer).await?;
                buffer.truncate(read);
                self.meter.record_snapshot_bytes(Direction::Out, read);
                next = Some(match read {
                    0 => Part::Digest(Bytes::copy_from_slice(rows.digest.as_bytes())),
                    _ => Part::Data(buffer.into()),
                });
            }
        }
        Ok(())
    }

    /// Returns whether a current or recent receiver needs the log entries that follow this snapshot.
    fn needs_log(self: &Arc<Self>) -> bool {
        // The caller holds one reference.
        Arc::strong_count(self) > 1 + self.cache_refs.load(Ordering::Relaxed)
    }

    /// Keeps the file for reuse by other members, and retains the following log entries for the duration `log`.
    pub(crate) fn linger(self: Arc<Self>, log: Duration) {
        tokio::spawn(async move {
            tokio::time::sleep(log).await;
            self.cache_refs.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(LINGER.saturating_sub(log)).await;
            self.cache_refs.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        self.aborted.store(true, Ordering::Relaxed);
        // If this fails, the file is deleted at the next startup.
        let _ = std::fs::remove_file(&self.path);
    }
}

fn write(
    view: &View,
    path: &Path,
    given_up: &AtomicBool,
    files: &StateFiles,
) -> Result<Exported, StateError> {
    let began = Instant::now();
    let exported = State::export(view, path, &mut |written| {
        if given_up.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        if began.elapsed() > BASE_WRITE_TIMEOUT + Duration::from_secs(written / WRITE_RATE) {
            let why = "the disk is too slow to export a snapshot";
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        }
        match files.has_free_space(PART_SIZE as u64) {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "no space to export a snapshot: free space in the data directory",
            )),
        }
    });
    if exported.is_err() || given_up.load(Ordering::Relaxed) {
        // If the export was aborted before the file was created, nothing else deletes it.
        let _ = std::fs::remove_file(path);
    }
    exported
}
