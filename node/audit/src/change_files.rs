//! Writes change records to their files.
//!
//! Each file is labelled with its cluster and the log index after which it starts. Most entries produce no
//! records, so the last index that the newest file covers is stored separately, in `<cluster>.synced`.
//!
//! **Invariant:** for each entry before the start of the next file, a file contains either all of its records,
//! in log order, or a gap that covers it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;

use trow_api_admin::audit::record::AuditRecord;
use trow_raft_disk::atomic_file;
use trow_raft_types::ClusterId;
use trow_raft_types::clock;

use super::change_page::{EntryReader, MissingEntries, Source};
use super::change_queue::QueuedBatch;
use super::change_records;
use super::files::{Segment, Segments};
use crate::stdout::count_lines;

const NOT_APPLIED: &str =
    "the node received these entries in a snapshot, or applied them before it had an audit log";
const QUEUE_FULL: &str = "changes arrived faster than they could be written";
const DROPPED: &str = "older changes were deleted because of audit.keep or audit.max_size";

pub(crate) struct ChangeFiles {
    files: Segments,
    /// Progress for the node's cluster, and for the clusters that it was in before a recovery or restore.
    reach: BTreeMap<ClusterId, Progress>,
    /// The reason why the entries between `written` and `applied` are missing, if known.
    loss: Option<String>,
    /// The cluster of the last batch.
    cluster: Option<ClusterId>,
}

/// The log indexes up to which one cluster's entries are synced, written and applied.
#[derive(Clone, Copy, Default)]
struct Progress {
    synced: u64,
    written: u64,
    applied: u64,
}

/// Parses a file's label into its cluster and the index after which it starts.
fn label(part: &Segment) -> Option<(ClusterId, u64)> {
    let (cluster, after) = part.label.split_once('-')?;
    Some((cluster.parse().ok()?, after.parse().ok()?))
}

impl ChangeFiles {
    /// Determines the last index that the files cover, and truncates partial writes left by a crash.
    pub(crate) fn open(mut files: Segments) -> io::Result<ChangeFiles> {
        let mut reach = BTreeMap::new();
        for part in files.segments.iter_mut().rev() {
            let Some((cluster, after)) = label(part).filter(|(cluster, _)| !reach.contains_key(cluster))
            else {
                continue;
            };
            let note = fs::read_to_string(files.dir.join(format!("{cluster}.synced"))).unwrap_or_default();
            let noted = note.trim().strip_prefix(&format!("{} {} ", part.number, part.len));
            let written = match noted.and_then(|index| index.parse().ok()) {
                Some(index) => index,
                None => repair(part, after, &note)?,
            };
            reach.insert(cluster, Progress { synced: written, written, applied: written });
        }
        Ok(ChangeFiles { files, reach, loss: None, cluster: None })
    }

    /// Writes the entries of a batch that are not yet in the files.
    pub(crate) fn write(&mut self, QueuedBatch { batch, dropped }: QueuedBatch) {
        let cluster = *self.cluster.insert(batch.cluster);
        let reach = self.reach.entry(cluster).or_default();
        reach.applied = reach.applied.max(batch.after);
        let known = reach.applied;
        if dropped > 0 && reach.written < known {
            self.files.meter.lost.inc_by(dropped);
            self.loss = Some(QUEUE_FULL.to_owned());
        }
        let mut can_write = self.write_gap();
        // Write in chunks of whole entries, so that no file grows far beyond its size limit.
        let mut records = batch.records.iter().filter(|record| record.index > known).peekable();
        let mut lines = Vec::new();
        while let Some(record) = records.next() {
            change_records::write(cluster, record, &mut lines);
            if lines.len() < self.files.chunk_size() && records.peek().is_some() {
                continue;
            }
            self.files.print(cluster, &lines);
            can_write = can_write && self.append(cluster, &lines, record.index);
            if !can_write {
                self.files.meter.lost.inc_by(count_lines(&lines));
            }
            lines.clear();
        }
        if can_write && batch.through > known {
            self.append(cluster, &[], batch.through);
        }
        self.reach.entry(cluster).or_default().applied = known.max(batch.through);
    }

    /// Writes a gap for entries that were applied but not written. Returns whether the files are up to date.
    pub(crate) fn write_gap(&mut self) -> bool {
        let Some(cluster) = self.cluster else { return true };
        let Progress { written, applied, .. } = self.progress(cluster);
        if written >= applied {
            return true;
        }
        let mut gap = Vec::new();
        let why = self.loss.clone().unwrap_or_else(|| NOT_APPLIED.to_owned());
        AuditRecord::gap_in_log(cluster, (written, applied), clock::now(), &why).write(&mut gap);
        let is_written = self.append(cluster, &gap, applied);
        if is_written {
            self.files.print(cluster, &gap);
            self.loss = None;
        }
        is_written
    }

    /// Appends `lines`, which cover the log up to `through`. Returns whether the write succeeded.
    fn append(&mut self, cluster: ClusterId, lines: &[u8], through: u64) -> bool {
        let appended = self.rotate_if_due(cluster, clock::now()).and_then(|()| self.files.append(lines));
        let reach = self.reach.entry(cluster).or_default();
        reach.applied = reach.applied.max(through);
        match &appended {
            Ok(()) => reach.written = through,
            Err(error) => self.fail(error),
        }
        appended.is_ok()
    }

    fn rotate_if_due(&mut self, cluster: ClusterId, now: u64) -> io::Result<()> {
        let is_ours = self.files.segments.last().and_then(label).is_some_and(|(of, _)| of == cluster);
        if is_ours && !self.files.needs_rotation(now) {
            return Ok(());
        }
        self.sync_lines(cluster)?;
        self.files.rotate(&format!("{cluster}-{}", self.progress(cluster).written), now)
    }

    fn sync_lines(&mut self, cluster: ClusterId) -> io::Result<()> {
        let (synced, reach) = (self.files.sync(), self.reach.entry(cluster).or_default());
        match synced {
            Ok(()) => reach.synced = reach.written,
            Err(_) => reach.written = reach.synced,
        }
        synced
    }

    /// Makes the records and the `.synced` marker durable.
    pub(crate) fn sync(&mut self) {
        let Some(cluster) = self.cluster else { return };
        if let Err(error) = self.sync_lines(cluster) {
            return self.fail(&error);
        }
        let Some((_, newest)) = self.segments(cluster).pop() else { return };
        let note = format!("{} {} {}\n", newest.number, newest.len, self.progress(cluster).synced);
        // Without the marker, the next start reports a gap although no record is missing.
        if let Err(error) = atomic_file::write(&self.files.dir, &format!("{cluster}.synced"), note.as_bytes())
        {
            self.files.log_failure(&error);
        }
    }

    pub(crate) fn prune(&mut self, now: u64) {
        if let Some(cluster) = self.cluster.filter(|_| self.files.needs_rotation(now))
            && let Err(error) = self.rotate_if_due(cluster, now)
        {
            self.files.log_failure(&error);
        }
        self.files.prune(now);
    }

    /// Returns the last index of `cluster` for which this node has records or can report a gap.
    pub(crate) fn end(&self, cluster: ClusterId) -> u64 {
        self.progress(cluster).applied
    }

    /// Locates the entries after `after`, skipping files whose records are all older than `since`.
    pub(crate) fn source(&self, cluster: ClusterId, after: u64, since: u64) -> io::Result<Source> {
        let (Progress { written, applied, .. }, parts) = (self.progress(cluster), self.segments(cluster));
        let missing = |through, time, why: &str| {
            Ok(Source::Missing(MissingEntries { through, time, why: why.to_owned() }))
        };
        if after >= applied {
            return Ok(Source::End);
        } else if after >= written {
            return missing(applied, clock::now(), self.loss.as_deref().unwrap_or(NOT_APPLIED));
        }
        let (before, later) = parts.split_at(parts.partition_point(|(begins, _)| *begins <= after));
        let (part, next) = (before.last().map(|(_, part)| *part), later.first());
        let through = next.map_or(written, |(begins, _)| *begins);
        let ended = next.map(|(_, next)| *next).or(self.files.segments.first().filter(|_| part.is_none()));
        let time = ended.map_or_else(clock::now, |next| next.created_at);
        match part {
            None => missing(through, time, DROPPED),
            Some(_) if ended.is_some_and(|next| next.created_before(since)) => Ok(Source::TooOld { through }),
            Some(part) => {
                let is_followed = ended.is_none_or(|next| next.number - part.number == 1);
                let Some(file) = part.open()? else {
                    return missing(through, time, "a file of change records was deleted");
                };
                Ok(Source::File { file, len: part.len, through, is_followed, time })
            }
        }
    }

    /// Returns the files of `cluster`, each with the index after which it starts.
    fn segments(&self, cluster: ClusterId) -> Vec<(u64, &Segment)> {
        let begins = |part| label(part).filter(|(of, _)| *of == cluster).map(|(_, after)| (after, part));
        self.files.segments.iter().filter_map(begins).collect()
    }

    fn progress(&self, cluster: ClusterId) -> Progress {
        self.reach.get(&cluster).copied().unwrap_or_default()
    }

    fn fail(&mut self, error: &io::Error) {
        self.files.log_failure(error);
        self.loss.get_or_insert_with(|| format!("failed to write change records: {error}"));
    }
}

/// Truncates a file to the synced length in the marker `note`, plus any complete entries that follow.
/// Returns the last index that the file then covers.
fn repair(part: &mut Segment, after: u64, note: &str) -> io::Result<u64> {
    let numbers: Vec<u64> = note.split_whitespace().filter_map(|number| number.parse().ok()).collect();
    let (mut len, mut through) = match numbers[..] {
        [number, len, through] if number == part.number && len <= part.len => (len, through),
        _ => (0, after),
    };
    let file = File::open(&part.path)?;
    let mut entries = EntryReader::new(&file, len, part.len)?;
    while let Some(entry) = entries.next()?.filter(|entry| !entry.follows_corruption) {
        (len, through) = (entries.offset, entry.index);
    }
    part.truncate(len)?;
    // If the previous process was killed, these records may exist only in the page cache.
    file.sync_data()?;
    Ok(through)
}
