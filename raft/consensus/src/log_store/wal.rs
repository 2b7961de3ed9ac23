//! The write-ahead log (WAL) for small appends. A redb commit writes eight pages, while a WAL record usually
//! needs one.
//!
//! The file has a fixed size and is rewritten from the start in each *turn*, so a sync writes no file system
//! metadata. Every database commit absorbs the current turn's records and starts the next turn. The database
//! stores the current turn in its [`WalMark`].
//!
//! A record is a [`frame`] that contains its turn and a [`WalRecord`]. Two more frames distinguish a write that
//! was interrupted by a crash from one that was lost later. Each is written after the sync that it attests to,
//! and is not synced itself:
//!
//! - The first page contains the turn of the last database commit, and the secret. redb silently rolls back
//!   one commit if the last one is corrupt.
//! - The page after the last record contains an end marker: a frame of turn 0 whose content is the current
//!   turn.
//!
//! Invariant: the log consists of the database followed by the WAL records of the database's current turn.

use std::io;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use redb::StorageBackend;

use super::LogError;
use super::frame::{self, PAGE};
use crate::proto::raft::{WalMark, WalRecord};
use crate::wire::WireError;

const SIZE: usize = 1 << 20;
/// The maximum size of a record. Larger appends go directly to the database, because writing them twice would
/// cost more than it saves.
pub(super) const RECORD_MAX: usize = 64 << 10;
/// The turn number reserved for end markers.
const MARKER_TURN: u64 = 0;

pub(super) struct Wal {
    file: Box<dyn StorageBackend>,
    /// The mark that is stored in the database.
    mark: WalMark,
    /// The records of the current turn, merged into one. `used` is their size in the file.
    pending: Option<WalRecord>,
    used: usize,
    /// Whether an unreadable record followed the records in `pending`.
    has_unreadable_end: bool,
}

impl Wal {
    /// Reads the records that follow a database with this `mark`. They must be committed to the database before
    /// anything is appended.
    pub(super) fn open(file: Box<dyn StorageBackend>, mark: Option<WalMark>) -> Result<Wal, LogError> {
        let Some(mark) = mark else {
            let mark = WalMark { secret: rand::random(), turn: 0, in_use: false };
            return Ok(Wal { file, mark, pending: None, used: 0, has_unreadable_end: false });
        };
        let mut bytes = vec![0; SIZE];
        if file.len()? == SIZE as u64 {
            file.read(0, &mut bytes)?;
        }
        let (records, has_unreadable_end) = read_records(&mut bytes, &mark)?;
        Ok(Wal {
            pending: records.into_iter().reduce(merge_records),
            file,
            mark,
            used: 0,
            has_unreadable_end,
        })
    }

    /// Returns whether the last record was torn or is corrupt. That record may have been acknowledged.
    pub(super) fn has_unreadable_end(&self) -> bool {
        self.has_unreadable_end
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.mark.in_use
    }

    /// Returns the records that are not yet in the database, merged into one.
    pub(super) fn pending(&self) -> Option<&WalRecord> {
        self.pending.as_ref()
    }

    /// Initializes the whole file, which must not be in use.
    pub(super) fn prepare(&self) -> io::Result<()> {
        self.file.set_len(SIZE as u64)?;
        self.write_first_page()?;
        // Write page by page. Otherwise the kernel would cache the pages in larger runs, and process a whole run
        // at each sync.
        (PAGE..SIZE).step_by(PAGE).try_for_each(|at| self.file.write(at as u64, &[0; PAGE]))?;
        Ok(self.file.sync_data()?)
    }

    /// Appends and syncs `record`. Returns `false` if it must be written to the database instead, for example
    /// because the turn would exceed `most` bytes.
    pub(super) fn append(&mut self, record: WalRecord, most: usize) -> io::Result<bool> {
        if !self.mark.in_use {
            return Ok(false);
        }
        let at = PAGE + self.used;
        let bytes = frame::encode(self.mark.secret, self.mark.turn, at, &record.encode_to_vec());
        if self.used + bytes.len() > most.min(SIZE - PAGE) {
            return Ok(false);
        }
        self.file.write(at as u64, &bytes)?;
        self.file.sync_data()?;
        self.used += bytes.len();
        // The next record overwrites this page, so the marker adds nothing to the next sync.
        let end = PAGE + self.used;
        if end < SIZE {
            let marker = frame::encode(self.mark.secret, MARKER_TURN, end, &self.mark.turn.to_be_bytes());
            self.file.write(end as u64, &marker)?;
        }
        self.pending = Some(merge_records(self.pending.take().unwrap_or_default(), record));
        Ok(true)
    }

    /// Returns the mark for the next database commit. Returns `None` while the WAL is unused, so that the
    /// database keeps the format of earlier versions.
    pub(super) fn next_mark(&self, in_use: bool) -> Option<WalMark> {
        (in_use || self.mark.in_use).then_some(WalMark { turn: self.mark.turn + 1, in_use, ..self.mark })
    }

    /// Starts the next turn. The pending records and `mark` must already be durable in the database.
    pub(super) fn begin_turn(&mut self, mark: WalMark) -> io::Result<()> {
        (self.mark, self.pending, self.used) = (mark, None, 0);
        self.write_first_page()
    }

    fn write_first_page(&self) -> io::Result<()> {
        let WalMark { secret, turn, .. } = self.mark;
        Ok(self.file.write(0, &frame::encode(secret, turn, 0, &secret.to_be_bytes()))?)
    }
}

/// Merges two consecutive records into one.
pub(super) fn merge_records(mut first: WalRecord, then: WalRecord) -> WalRecord {
    first.entries.extend(then.entries);
    WalRecord { committed: then.committed.or(first.committed), log_bytes: then.log_bytes, ..first }
}

/// Returns the records of the mark's turn, and whether an unreadable record follows them.
fn read_records(file: &mut [u8], mark: &WalMark) -> Result<(Vec<WalRecord>, bool), LogError> {
    let corrupt = |how: &str| Err(LogError::Corrupt(how.to_owned()));
    let (mut records, mut next, mut ends_later) = (Vec::new(), PAGE, false);
    for at in (0..SIZE).step_by(PAGE) {
        if (at == 0 || at == next) && frame::correct(mark.secret, file, at) {
            tracing::warn!(offset = at, "corrected a flipped bit in the write-ahead log");
        }
        match frame::decode(mark.secret, file, at) {
            None if at == 0 && mark.in_use => return Err(LogError::WalLost),
            Some((turn, _)) if turn > mark.turn => return corrupt("log.redb is older than log.wal"),
            _ if at == 0 => {}
            Some((MARKER_TURN, turn)) => ends_later |= at > next && turn == mark.turn.to_be_bytes(),
            Some((turn, _)) if turn == mark.turn && at != next => {
                return corrupt("a record in the middle of log.wal cannot be read");
            }
            Some((turn, content)) if turn == mark.turn => {
                records.push(WalRecord::decode(Bytes::copy_from_slice(content)).map_err(WireError::from)?);
                next += frame::size(content);
            }
            _ => {}
        }
    }
    Ok((records, ends_later || frame::claimed_turn(file, next) == Some(mark.turn)))
}

/// Returns every readable record that a database with this `mark` lacks, in write order and possibly with
/// gaps. Without a mark, returns the records of the last turn.
pub(super) fn salvage(file: &mut [u8], mark: Option<WalMark>) -> Vec<WalRecord> {
    let in_first_page = || file.get(frame::HEADER_LEN..)?.try_get_u64().ok();
    let Some(secret) = mark.map(|mark| mark.secret).or_else(in_first_page) else { return Vec::new() };
    let (mut frames, mut last_turn) = (Vec::new(), 1);
    for at in (0..file.len() / PAGE).map(|page| page * PAGE) {
        frame::correct(secret, file, at);
        let Some((turn, content)) = frame::decode(secret, file, at) else { continue };
        last_turn = last_turn.max(turn);
        if at > 0 {
            frames.push((turn, Bytes::copy_from_slice(content)));
        }
    }
    frames.retain(|(turn, _)| *turn >= mark.map_or(last_turn, |mark| mark.turn));
    frames.sort_by_key(|(turn, _)| *turn);
    frames.into_iter().filter_map(|(_, content)| WalRecord::decode(content).ok()).collect()
}
