//! A directory of numbered segment files. Records are appended to the newest, and the oldest are deleted by
//! age and size.
//!
//! **Invariant:** a segment's recorded length ends on a record boundary, and nothing beyond it is read.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read as _, Seek as _, SeekFrom, Take};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

use trow_raft_types::ClusterId;

use super::AuditSettings;
use super::metrics::SegmentMetrics;
use super::stdout::Stdout;
use crate::stdout::count_lines;

/// The approximate number of segments that the size and age limits are divided into, so that pruning
/// deletes few records at a time.
const SEGMENT_COUNT: u64 = 16;
const FILE_MAX: u64 = 8 << 20;
/// The disk space that the audit log leaves free. On a full disk, the Raft log needs the space released from
/// its reserve.
const MIN_FREE_BYTES: u64 = 16 << 20;
/// The tolerated clock skew in milliseconds. A record's time comes from the node that received the request.
const SKEW: u64 = 10 * 60 * 1000;

/// A segment file, named `<number>-<began>[-<label>].jsonl`.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_at: u64,
    pub label: String,
    pub len: u64,
    pub path: PathBuf,
}

impl Segment {
    fn from_path(path: PathBuf) -> Option<Segment> {
        let mut name = path.file_name()?.to_str()?.strip_suffix(".jsonl")?.splitn(3, '-');
        let (number, began) = (name.next()?.parse().ok()?, name.next()?.parse().ok()?);
        let (label, len) = (name.next().unwrap_or_default().to_owned(), path.metadata().ok()?.len());
        Some(Segment { number, created_at: began, label, len, path })
    }

    /// Returns whether all records in earlier segments are older than `since`.
    pub(crate) fn created_before(&self, since: u64) -> bool {
        self.created_at.saturating_add(SKEW) < since
    }

    /// Opens the file, or returns `None` if it has been deleted.
    pub(crate) fn open(&self) -> io::Result<Option<File>> {
        match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            file => file.map(Some),
        }
    }

    /// Truncates the file to `len`, discarding any partial write left by a crash.
    pub(crate) fn truncate(&mut self, len: u64) -> io::Result<()> {
        if std::mem::replace(&mut self.len, len) != len {
            OpenOptions::new().write(true).open(&self.path)?.set_len(len)?;
        }
        Ok(())
    }
}

/// Returns a reader for the byte range `from..to` of `file`.
pub(crate) fn read_between(mut file: &File, from: u64, to: u64) -> io::Result<BufReader<Take<&File>>> {
    file.seek(SeekFrom::Start(from))?;
    Ok(BufReader::new(file.take(to.saturating_sub(from))))
}

pub(crate) struct Segments {
    pub dir: PathBuf,
    /// The segments, oldest first.
    pub segments: Vec<Segment>,
    pub meter: SegmentMetrics,
    pub stdout: Option<Stdout>,
    max_size: u64,
    keep: u64,
    /// The newest file and its synced length, while it has unsynced records.
    unsynced: Option<(File, u64)>,
    is_failing: bool,
}

impl Segments {
    /// Opens the directory without writing to it, so that a node can start on a full disk.
    pub(crate) fn open(
        dir: PathBuf,
        settings: AuditSettings,
        meter: SegmentMetrics,
        stdout: Option<Stdout>,
    ) -> io::Result<Segments> {
        let mut parts = Vec::new();
        match fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            entries => entries?
                .try_for_each(|entry| entry.map(|entry| parts.extend(Segment::from_path(entry.path()))))?,
        }
        parts.sort_by_key(|part| part.number);
        let (max_size, keep) =
            (settings.max_size / 2, u64::try_from(settings.keep.as_millis()).unwrap_or(u64::MAX));
        Ok(Segments {
            dir,
            segments: parts,
            meter,
            stdout,
            max_size,
            keep,
            unsynced: None,
            is_failing: false,
        })
    }

    /// Returns the approximate number of bytes to append at a time, so that no file far exceeds its size limit.
    pub(crate) fn chunk_size(&self) -> usize {
        (self.max_size / SEGMENT_COUNT / 8).clamp(16 << 10, 512 << 10) as usize
    }

    /// Returns whether a new segment must be started.
    pub(crate) fn needs_rotation(&self, now: u64) -> bool {
        let is_full = |part: &Segment| part.len >= (self.max_size / SEGMENT_COUNT).min(FILE_MAX);
        let is_old =
            |part: &Segment| part.len > 0 && now.saturating_sub(part.created_at) > self.keep / SEGMENT_COUNT;
        // Operators delete or truncate files when a disk is full, and so does logrotate.
        let is_gone = |part: &Segment| match part.path.metadata() {
            Ok(file) => file.len() < part.len,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        self.segments.last().is_none_or(|part| is_full(part) || is_old(part) || is_gone(part))
    }

    /// Starts a new segment. The previous one must already be synced.
    pub(crate) fn rotate(&mut self, label: &str, now: u64) -> io::Result<()> {
        let number = self.segments.last().map_or(1, |part| part.number.saturating_add(1));
        let dash = if label.is_empty() { "" } else { "-" };
        let path = self.dir.join(format!("{number:08}-{now}{dash}{label}.jsonl"));
        // Records contain user names and addresses, which other local users must not read.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        File::create(&path)?;
        self.segments.push(Segment { number, created_at: now, label: label.to_owned(), len: 0, path });
        File::open(&self.dir)?.sync_all()
    }

    /// Appends `lines` to the newest segment, either completely or not at all.
    pub(crate) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let part = self.segments.last_mut().ok_or(ErrorKind::NotFound)?;
        if lines.is_empty() {
            return Ok(());
        }
        check_free_space(&self.dir, lines.len() as u64)?;
        let (file, _) = match &self.unsynced {
            Some(open) => open,
            None => self.unsynced.insert((OpenOptions::new().write(true).open(&part.path)?, part.len)),
        };
        file.write_all_at(lines, part.len).inspect_err(|_| drop(file.set_len(part.len)))?;
        part.len += lines.len() as u64;
        self.meter.lines.inc_by(count_lines(lines));
        if std::mem::take(&mut self.is_failing) {
            tracing::info!(dir = %self.dir.display(), "audit log writes resumed");
        }
        Ok(())
    }

    /// Makes appended records durable. On failure they are truncated, because a retried fsync could succeed
    /// without persisting them.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        let Some(((file, synced), part)) = self.unsynced.take().zip(self.segments.last_mut()) else {
            return Ok(());
        };
        file.sync_data().inspect_err(|_| drop(part.truncate(synced)))
    }

    /// Deletes the oldest segments while the size limit is exceeded or all their records have expired.
    /// The newest segment is always kept. The only non-empty one is kept until its records expire.
    pub(crate) fn prune(&mut self, now: u64) {
        let mut size: u64 = self.segments.iter().map(|part| part.len).sum();
        while let [oldest, next, ..] = self.segments.as_slice()
            && (size > self.max_size.max(oldest.len) || now.saturating_sub(next.created_at) > self.keep)
        {
            match fs::remove_file(&oldest.path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    self.log_failure(&error);
                    break;
                }
                _ => size -= self.segments.remove(0).len,
            }
        }
        self.meter.bytes.set(size.try_into().unwrap_or(i64::MAX));
    }

    /// Copies records to standard output if configured, whether or not they reach the disk.
    pub(crate) fn print(&self, cluster: ClusterId, lines: &[u8]) {
        if let Some(stdout) = self.stdout.as_ref().filter(|_| !lines.is_empty()) {
            stdout.print(cluster, lines);
        }
    }

    /// Logs the first of consecutive failures.
    pub(crate) fn log_failure(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.is_failing, true) {
            tracing::warn!(dir = %self.dir.display(), cause = %error, "failed to write audit log, records will be missing");
        }
    }
}

fn check_free_space(dir: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    match disk.f_bavail.saturating_mul(disk.f_frsize) >= MIN_FREE_BYTES + bytes {
        true => Ok(()),
        false => Err(io::Error::new(ErrorKind::StorageFull, "the disk is full")),
    }
}
