//! Paginated reads of change records.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Take};

use serde::{Deserialize, Serialize};
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};

use super::change_records::REMOVED;
use super::files::read_between;

/// The number of bytes read after which a page ends. This bounds its size and the response time.
pub(crate) const PAGE_BYTES: u64 = 512 << 10;
/// The range size in bytes at which binary search gives way to a linear scan.
const LINEAR_SCAN_BYTES: u64 = 8 << 10;
const CORRUPT: &str = "a file of change records is corrupt or was deleted";

/// A node's response to a query for the entries after a log index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum ChangePage {
    /// All matching records of the entries up to `through`.
    Lines { lines: Vec<String>, through: u64 },
    /// The node has no records for these entries.
    Missing(MissingEntries),
    /// The node has not applied any later entry.
    End,
}

/// A range of entries whose change records are missing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MissingEntries {
    /// The index of the last missing entry.
    pub through: u64,
    /// An upper bound on the time of the entries, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The reason.
    pub why: String,
}

/// The source of a page, which can be read without blocking the writer.
pub(crate) enum Source {
    /// A file whose successor starts after `through`, at `time`. If `is_followed` is false, files between
    /// the two have been deleted.
    File {
        file: File,
        len: u64,
        through: u64,
        is_followed: bool,
        time: u64,
    },
    TooOld {
        through: u64,
    },
    Missing(MissingEntries),
    End,
}

impl Source {
    pub(crate) fn page(self, after: u64, filter: &Filter) -> io::Result<ChangePage> {
        let (file, len, end, is_followed, time) = match self {
            Source::File { file, len, through, is_followed, time } => (file, len, through, is_followed, time),
            Source::TooOld { through } => return Ok(ChangePage::Lines { lines: Vec::new(), through }),
            Source::Missing(missing) => return Ok(ChangePage::Missing(missing)),
            Source::End => return Ok(ChangePage::End),
        };
        let start = find_start_offset(&file, len, after)?;
        let mut entries = EntryReader::new(&file, start, len)?;
        let (mut lines, mut through) = (Vec::new(), after);
        let damaged = |through, time| Some(MissingEntries { through, time, why: CORRUPT.to_owned() });
        let missing = loop {
            match entries.next()? {
                Some(entry) if entry.index <= after => {}
                Some(entry) if entry.follows_corruption && entry.first > through + 1 => {
                    break damaged(entry.first - 1, entry.time);
                }
                Some(Entry { gap: Some(why), index, time, first, .. }) => {
                    through = through.max(first.saturating_sub(1));
                    break Some(MissingEntries { through: index, time, why });
                }
                Some(entry) => {
                    lines.extend(entry.lines.into_iter().filter(|text| is_wanted(text, filter)));
                    through = entry.index;
                    if entries.offset - start >= PAGE_BYTES {
                        break None;
                    }
                }
                None if entries.is_corrupt || entries.offset < len || !is_followed => {
                    break damaged(end, time);
                }
                None => {
                    through = end;
                    break None;
                }
            }
        };
        Ok(missing
            .filter(|_| through == after)
            .map_or(ChangePage::Lines { lines, through }, ChangePage::Missing))
    }
}

/// Returns whether a record matches `filter` or reports a member's removal. Removals are always included,
/// because the member's request records are lost with it.
fn is_wanted(text: &str, filter: &Filter) -> bool {
    AuditRecord::parse(text.as_bytes()).is_some_and(|line| filter.matches(&line) || is_removal(&line))
}

pub(crate) fn is_removal(line: &AuditRecord<'_>) -> bool {
    line.kind == kind::MEMBER && line.data.action == REMOVED
}

/// Finds the offset of a nearby entry with an index of at most `after`, or else the start of the file.
fn find_start_offset(file: &File, len: u64, after: u64) -> io::Result<u64> {
    let (mut low, mut high) = (0, len);
    while high - low > LINEAR_SCAN_BYTES {
        let middle = low.midpoint(high);
        let mut entries = EntryReader::new(file, middle, high)?;
        match entries.next()? {
            Some(entry) if entry.index <= after => low = entry.offset,
            _ => high = middle,
        }
    }
    Ok(low)
}

/// All records of one log entry, or a gap.
pub(crate) struct Entry {
    pub index: u64,
    /// Whether corrupt or incomplete data immediately precedes this entry.
    pub follows_corruption: bool,
    /// The first index of a gap, otherwise `index`.
    first: u64,
    gap: Option<String>,
    time: u64,
    offset: u64,
    lines: Vec<String>,
}

/// A reader of the complete entries in a file.
pub(crate) struct EntryReader<'f> {
    reader: BufReader<Take<&'f File>>,
    /// The offset after the last record read.
    pub offset: u64,
    /// Whether the file ends with corrupt or incomplete data.
    is_corrupt: bool,
}

impl<'f> EntryReader<'f> {
    pub(crate) fn new(file: &'f File, from: u64, to: u64) -> io::Result<Self> {
        Ok(EntryReader { reader: read_between(file, from, to)?, offset: from, is_corrupt: false })
    }

    pub(crate) fn next(&mut self) -> io::Result<Option<Entry>> {
        let (start, mut begun, mut text) = (self.offset, None::<Entry>, Vec::new());
        loop {
            text.clear();
            let offset = self.offset;
            if self.reader.read_until(b'\n', &mut text)? == 0 {
                self.is_corrupt = offset > start;
                return Ok(None);
            }
            self.offset += text.len() as u64;
            let whole = text
                .strip_suffix(b"\n")
                .and_then(|text| AuditRecord::parse(text).zip(str::from_utf8(text).ok()));
            let Some((index, (line, text))) = whole.and_then(|whole| Some((whole.0.data.log_id?, whole)))
            else {
                continue;
            };
            let entry = begun.take().filter(|entry| entry.index == index);
            let mut entry = entry.unwrap_or_else(|| Entry {
                index,
                follows_corruption: offset > start,
                first: line.data.first_log_id.unwrap_or(index),
                gap: (line.kind == kind::GAP).then(|| line.data.reason.to_string()),
                time: line.millis(),
                offset,
                lines: Vec::new(),
            });
            entry.lines.push(text.to_owned());
            if entry.lines.len() as u64 >= line.data.parts.unwrap_or(1) {
                return Ok(Some(entry));
            }
            begun = Some(entry);
        }
    }
}
