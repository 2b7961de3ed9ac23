//! The write-ahead file of the log, for small appends. A commit of redb writes eight pages; a record here is mostly one.
//!
//! The file has a fixed size and is written from its beginning in each *turn*, so that a sync has no metadata to write. Every
//! commit of the database takes over the records of the turn and begins the next. The database has the [`WalMark`] that says
//! which turn it is.
//!
//! A record is a [`frame`] of its turn that holds a [`WalRecord`]. Two more frames tell a write that a crash interrupted
//! from one that was lost later. Each is written after the sync that it vouches for, and is not synced itself:
//!
//! - The first page has the turn of the database's last commit, and the secret. redb silently falls back by one commit if
//!   the last one is corrupt.
//! - The page after the last record has an end marker: a frame of turn 0 whose content is the current turn.
//!
//! Always holds: the log is the database, and then the records of its turn.

use std::io;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use redb::StorageBackend;

use super::LogError;
use super::frame::{self, PAGE};
use crate::proto::raft::{WalMark, WalRecord};
use crate::wire::WireError;

const SIZE: usize = 1 << 20;
/// More bytes go to the database at once, since writing them twice would cost more than it saves.
pub(super) const RECORD_MAX: usize = 64 << 10;
/// The turn of an end marker. No record has it.
const MARKER_TURN: u64 = 0;

pub(super) struct Wal {
    file: Box<dyn StorageBackend>,
    /// As the database has it.
    mark: WalMark,
    /// The records of this turn as one, and the bytes that they take in the file.
    pending: Option<WalRecord>,
    used: usize,
    /// Whether the file had a record after those in `pending` that could not be read.
    has_unreadable_end: bool,
}

impl Wal {
    /// Reads the records that continue a database with this `mark`. The next commit must take them over, before anything
    /// is appended.
    pub(super) fn open(file: Box<dyn StorageBackend>, mark: Option<WalMark>) -> Result<Wal, LogError> {
        let Some(mark) = mark else {
            let mark = WalMark { secret: rand::random(), turn: 0, in_use: false };
            return Ok(Wal { file, mark, pending: None, used: 0, has_unreadable_end: false });
        };
        let mut bytes = vec![0; SIZE];
        if file.len()? == SIZE as u64 {
            file.read(0, &mut bytes)?;
        }
        let (records, has_unreadable_end) = records_in(&mut bytes, &mark)?;
        Ok(Wal { pending: records.into_iter().reduce(join), file, mark, used: 0, has_unreadable_end })
    }

    /// Whether the last record was torn or is corrupt. It may have been acknowledged.
    pub(super) fn has_unreadable_end(&self) -> bool {
        self.has_unreadable_end
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.mark.in_use
    }

    /// What the database does not have yet.
    pub(super) fn pending(&self) -> Option<&WalRecord> {
        self.pending.as_ref()
    }

    /// Writes all of the file, which must not be in use.
    pub(super) fn prepare(&self) -> io::Result<()> {
        self.file.set_len(SIZE as u64)?;
        self.write_first_page()?;
        // Page by page, or the kernel would keep them in larger runs, and go through a whole run at each sync.
        (PAGE..SIZE).step_by(PAGE).try_for_each(|at| self.file.write(at as u64, &[0; PAGE]))?;
        self.file.sync_data()
    }

    /// Makes `record` durable. False if it belongs in the database, as when the turn would take more than `most` bytes.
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
        self.pending = Some(join(self.pending.take().unwrap_or_default(), record));
        Ok(true)
    }

    /// The mark for the next commit of the database. None as long as the file is not used, so that the database stays as
    /// earlier versions wrote it.
    pub(super) fn next_mark(&self, in_use: bool) -> Option<WalMark> {
        (in_use || self.mark.in_use).then_some(WalMark { turn: self.mark.turn + 1, in_use, ..self.mark })
    }

    /// Begins the next turn. The database durably has the records and `mark`.
    pub(super) fn begin_turn(&mut self, mark: WalMark) -> io::Result<()> {
        (self.mark, self.pending, self.used) = (mark, None, 0);
        self.write_first_page()
    }

    fn write_first_page(&self) -> io::Result<()> {
        let WalMark { secret, turn, .. } = self.mark;
        self.file.write(0, &frame::encode(secret, turn, 0, &secret.to_be_bytes()))
    }
}

/// One record that does what `first` and `then` do.
pub(super) fn join(mut first: WalRecord, then: WalRecord) -> WalRecord {
    first.entries.extend(then.entries);
    WalRecord { committed: then.committed.or(first.committed), log_bytes: then.log_bytes, ..first }
}

/// The records of the mark's turn, and whether an unreadable one follows them.
fn records_in(file: &mut [u8], mark: &WalMark) -> Result<(Vec<WalRecord>, bool), LogError> {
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

/// Every readable record that the database with this `mark` lacks, in the order of writing. There may be gaps between them.
/// Without a mark, those of the last turn.
pub(super) fn salvage(file: &mut [u8], mark: Option<WalMark>) -> Vec<WalRecord> {
    let in_first_page = || file.get(frame::HEAD..)?.try_get_u64().ok();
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
