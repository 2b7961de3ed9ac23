//! Writes request records to their files, and reads them in pages.

use std::fs::{self, File};
use std::io::{self, BufRead as _};

use serde::{Deserialize, Serialize};
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_raft_disk::atomic_file;
use trow_raft_types::ClusterId;
use trow_raft_types::clock;

use super::change_page::PAGE_BYTES;
use super::files::{Segment, Segments, read_between};
use crate::stdout::count_lines;

/// The interval between fsyncs, in milliseconds.
const SYNC_INTERVAL: u64 = 1000;
/// A marker file that exists from the first record of a run until a clean shutdown.
const RUNNING: &str = "running";

/// A position in one node's request records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    file: u64,
    offset: u64,
}

/// The matching records between a cursor and `next`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RequestPage {
    /// The records, in the order in which they were written.
    pub lines: Vec<String>,
    /// The cursor for the next page.
    pub next: Cursor,
}

pub(crate) struct RequestFiles {
    files: Segments,
    /// Losses not yet recorded as gaps: the reason, and the number of records if known.
    losses: Vec<(String, u64)>,
    synced_at: u64,
    is_marked: bool,
}

impl RequestFiles {
    pub(crate) fn open(mut files: Segments) -> RequestFiles {
        let was_killed = files.dir.join(RUNNING).exists();
        if let Some(Err(error)) = files.segments.last_mut().filter(|_| was_killed).map(truncate_torn_record) {
            files.log_failure(&error);
        }
        let why = "the node did not shut down cleanly, so its last seconds of requests may be missing";
        let losses = Vec::from_iter(was_killed.then(|| (why.to_owned(), 0)));
        RequestFiles { files, losses, synced_at: 0, is_marked: was_killed }
    }

    /// Records a gap if a node that has run before has no files from earlier runs.
    pub(crate) fn mark_restarted(&mut self) {
        if self.files.segments.is_empty() {
            self.record_loss("the node has no request records from before this start".to_owned(), 0);
        }
    }

    /// Writes `lines`. `dropped` is the number of later records that did not fit in the queue.
    pub(crate) fn write(&mut self, lines: &[u8], dropped: u64, cluster: ClusterId, node: &str) {
        self.files.print(cluster, lines);
        let mut rest = lines;
        while !rest.is_empty() {
            let size = self.files.chunk_size();
            let newline = rest.iter().skip(size).position(|byte| *byte == b'\n');
            let (piece, after) = rest.split_at(newline.map_or(rest.len(), |at| size + at + 1));
            if let Err(error) = self.append(piece) {
                self.fail(&error, count_lines(rest));
                break;
            }
            rest = after;
        }
        if dropped > 0 {
            self.record_loss("requests arrived faster than they could be recorded".to_owned(), dropped);
        }
        let mut gaps = Vec::new();
        self.gaps(cluster, node).for_each(|gap| gap.write(&mut gaps));
        if (!gaps.is_empty() || !self.is_marked) && self.append(&gaps).is_ok() {
            self.files.print(cluster, &gaps);
            self.losses.clear();
        }
    }

    /// Returns the gaps that could not be written yet.
    pub(crate) fn gaps<'a>(
        &'a self,
        cluster: ClusterId,
        node: &'a str,
    ) -> impl Iterator<Item = AuditRecord<'a>> {
        self.losses.iter().map(move |(why, count)| {
            let mut gap = AuditRecord::gap(cluster, node, clock::now(), why.clone());
            gap.data.count = Some(*count).filter(|count| *count > 0);
            gap
        })
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.rotate_if_due(clock::now())?;
        if !self.is_marked {
            atomic_file::write(&self.files.dir, RUNNING, &[])?;
            self.is_marked = true;
        }
        self.files.append(lines)
    }

    fn rotate_if_due(&mut self, now: u64) -> io::Result<()> {
        if self.files.needs_rotation(now) {
            self.sync();
            self.files.rotate("", now)?;
        }
        Ok(())
    }

    fn sync(&mut self) {
        if let Err(error) = self.files.sync() {
            self.fail(&error, 0);
        }
    }

    /// Syncs the files if due, and deletes old ones.
    pub(crate) fn sync_and_prune(&mut self, now: u64) {
        if now.abs_diff(self.synced_at) >= SYNC_INTERVAL {
            self.sync();
            self.synced_at = now;
        }
        if let Err(error) = self.rotate_if_due(now) {
            self.files.log_failure(&error);
        }
        self.files.prune(now);
    }

    /// Syncs the files. Unless everything was written, the next start reports a gap.
    pub(crate) fn close(&mut self) {
        self.sync();
        if self.losses.is_empty() {
            let _ = fs::remove_file(self.files.dir.join(RUNNING));
        }
        self.files.stdout.iter().for_each(|stdout| stdout.finish());
    }

    fn fail(&mut self, error: &io::Error, lines: u64) {
        self.files.log_failure(error);
        self.record_loss(format!("failed to write request records: {error}"), lines);
    }

    fn record_loss(&mut self, why: String, lines: u64) {
        self.files.meter.lost.inc_by(lines);
        match self.losses.iter_mut().find(|(known, _)| *known == why) {
            Some((_, count)) => *count += lines,
            None => self.losses.push((why, lines)),
        }
    }

    /// Returns the position after the last record.
    pub(crate) fn end(&self) -> Cursor {
        self.files
            .segments
            .last()
            .map(|part| Cursor { file: part.number, offset: part.len })
            .unwrap_or_default()
    }

    /// Locates the records after `from`, skipping files whose records are all older than `since`.
    pub(crate) fn source(&self, from: Cursor, since: u64) -> io::Result<Source> {
        let parts = &self.files.segments;
        let too_old = parts.iter().rfind(|part| part.created_before(since)).map_or(1, |part| part.number);
        let mut from = from.max(Cursor { file: too_old, offset: 0 });
        if parts.iter().any(|part| part.number == from.file && part.len <= from.offset) {
            from = Cursor { file: from.file.saturating_add(1), offset: 0 };
        }
        Ok(match parts.iter().find(|part| part.number >= from.file) {
            None => Source::End(self.end()),
            Some(part) if part.number > from.file => {
                let why = "older requests were deleted because of audit.keep or audit.max_size";
                Source::Dropped { next: Cursor { file: part.number, offset: 0 }, time: part.created_at, why }
            }
            Some(part) => match part.open()? {
                Some(file) => Source::File { file, from, len: part.len },
                None => {
                    let next = Cursor { file: part.number.saturating_add(1), offset: 0 };
                    let time = parts
                        .iter()
                        .find(|it| it.number == next.file)
                        .map_or_else(clock::now, |it| it.created_at);
                    Source::Dropped { next, time, why: "a file of request records was deleted" }
                }
            },
        })
    }
}

fn truncate_torn_record(part: &mut Segment) -> io::Result<()> {
    let lines = fs::read(&part.path)?;
    part.truncate(lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at as u64 + 1))
}

/// Returns whether `text` is a complete pull record. Nearly all records are, and this is much faster than
/// parsing them.
fn is_pull(text: &[u8]) -> bool {
    // The type is the fourth field, and the values before it contain no quotes.
    let mut parts = text.split(|byte| *byte == b'"');
    text.ends_with(b"}}\n") && parts.nth(13) == Some(b"type") && parts.nth(1) == Some(kind::PULLED.as_bytes())
}

/// The source of a page, which can be read without blocking the writer.
pub(crate) enum Source {
    File { file: File, from: Cursor, len: u64 },
    Dropped { next: Cursor, time: u64, why: &'static str },
    End(Cursor),
}

impl Source {
    pub(crate) fn page(self, filter: &Filter, cluster: ClusterId, node: &str) -> io::Result<RequestPage> {
        let gap = |time, why: &str| {
            let gap = AuditRecord::gap(cluster, node, time, why.to_owned());
            filter.matches(&gap).then(|| gap.to_json())
        };
        let (file, from, len) = match self {
            Source::File { file, from, len } => (file, from, len),
            Source::End(next) => return Ok(RequestPage { lines: Vec::new(), next }),
            Source::Dropped { next, time, why } => {
                let gap = gap(time, why);
                return Ok(RequestPage { lines: Vec::from_iter(gap), next });
            }
        };
        let mut reader = read_between(&file, from.offset, len)?;
        let (mut page, mut text) = (RequestPage { lines: Vec::new(), next: from }, Vec::new());
        let (mut is_damaged, mut time) = (false, clock::now());
        let wants_pulls = filter.matches_type(kind::PULLED);
        while page.next.offset < len && page.next.offset - from.offset < PAGE_BYTES {
            text.clear();
            // A file that was truncated externally ends early.
            let read = reader.read_until(b'\n', &mut text)? as u64;
            page.next.offset = if read == 0 { len } else { page.next.offset + read };
            if !wants_pulls && is_pull(&text) {
                continue;
            }
            match AuditRecord::parse(&text) {
                Some(line) if filter.matches(&line) => {
                    time = line.millis();
                    page.lines.push(String::from_utf8_lossy(text.trim_ascii_end()).into_owned());
                }
                Some(_) => {}
                None => is_damaged = true,
            }
        }
        page.lines.extend(gap(time, "a file of request records is corrupt").filter(|_| is_damaged));
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use trow_api_admin::audit::record::RecordData;

    use super::*;

    #[test]
    fn a_pull_is_told_by_its_type_alone() {
        let written = |kind| {
            let (data, mut text) =
                (RecordData { who: kind::PULLED.into(), ..RecordData::default() }, Vec::new());
            AuditRecord::new(ClusterId(1), "1".to_owned(), kind, 0, data).write(&mut text);
            text
        };
        assert!(is_pull(&written(kind::PULLED)));
        assert!(!is_pull(&written(kind::DENIED)) && !is_pull(&written(kind::PULLED)[..120]));
    }
}
