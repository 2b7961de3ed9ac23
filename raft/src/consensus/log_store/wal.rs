//! The write-ahead file of the log, for small appends. A commit of redb writes eight pages; a record here is mostly one.
//!
//! The file has a fixed size and is written from its beginning in each *turn*, so that a sync has no metadata to write. Every
//! commit of the database takes over the records of the turn and begins the next. The database has the [`WalMark`] that says
//! which turn it is.
//!
//! A record begins a page, so that a torn write touches no earlier one. It has its turn in 8 bytes, its length in 4, a
//! [`WalRecord`], and a CRC-64 in 8, all big-endian. The CRC also covers the place and the mark's secret, so that no bytes
//! of a manifest pass for a record. The first page has an empty record of turn 0, by which the file is known.
//!
//! Always holds: the log is the database, and then the records of its turn.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};
use crc_fast::{CrcAlgorithm, Digest as Crc};
use prost::Message as _;
use redb::StorageBackend;

use super::LogError;
use crate::consensus::wire::WireError;
use crate::proto::raft::{WalMark, WalRecord};

pub(in crate::consensus) const PAGE: usize = 4 << 10;
const SIZE: usize = 1 << 20;
/// Bytes of a record before and after its content.
const HEAD: usize = 12;
const CRC: usize = 8;
/// More bytes go to the database at once, since writing them twice would cost more than it saves.
pub(super) const RECORD_MAX: usize = 64 << 10;

pub(super) struct Wal {
    file: Box<dyn StorageBackend>,
    /// As the database has it.
    mark: WalMark,
    /// The records of this turn as one, and the bytes that they take in the file.
    pending: Option<WalRecord>,
    used: usize,
}

impl Wal {
    /// Reads the records that continue a database with this `mark`. The next commit must take them over, before anything
    /// is appended.
    pub(super) fn open(file: Box<dyn StorageBackend>, mark: Option<WalMark>) -> Result<Wal, LogError> {
        let Some(mark) = mark else {
            let mark = WalMark { secret: rand::random(), turn: 0, in_use: false };
            return Ok(Wal { file, mark, pending: None, used: 0 });
        };
        let mut bytes = vec![0; SIZE];
        if file.len()? == SIZE as u64 {
            file.read(0, &mut bytes)?;
        }
        Ok(Wal { pending: records_in(&bytes, &mark)?.into_iter().reduce(join), file, mark, used: 0 })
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
        self.file.write(0, &frame(self.mark.secret, 0, 0, &[]))?;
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
        let bytes = frame(self.mark.secret, self.mark.turn, at, &record.encode_to_vec());
        if self.used + bytes.len() > most.min(SIZE - PAGE) {
            return Ok(false);
        }
        self.file.write(at as u64, &bytes)?;
        self.file.sync_data()?;
        self.used += bytes.len();
        self.pending = Some(join(self.pending.take().unwrap_or_default(), record));
        Ok(true)
    }

    /// The mark for the next commit of the database. None as long as the file is not used, so that the database stays as
    /// earlier versions wrote it.
    pub(super) fn next_mark(&self, in_use: bool) -> Option<WalMark> {
        (in_use || self.mark.in_use).then_some(WalMark { turn: self.mark.turn + 1, in_use, ..self.mark })
    }

    /// Begins the next turn. The database durably has the records and `mark`.
    pub(super) fn begin_turn(&mut self, mark: WalMark) {
        (self.mark, self.pending, self.used) = (mark, None, 0);
    }
}

/// One record that does what `first` and `then` do.
pub(super) fn join(mut first: WalRecord, then: WalRecord) -> WalRecord {
    first.entries.extend(then.entries);
    WalRecord { committed: then.committed.or(first.committed), log_bytes: then.log_bytes, ..first }
}

/// The records of the mark's turn. Only the last may be torn, which then was never acknowledged.
fn records_in(file: &[u8], mark: &WalMark) -> Result<Vec<WalRecord>, LogError> {
    let damaged = |how: &str| Err(LogError::Damaged(how.to_owned()));
    if mark.in_use && unframe(mark.secret, file, 0).is_none() {
        return Err(LogError::WalLost);
    }
    let (mut records, mut next) = (Vec::new(), PAGE);
    for at in (PAGE..SIZE).step_by(PAGE) {
        match unframe(mark.secret, file, at) {
            Some((turn, _)) if turn > mark.turn => return damaged("log.redb is older than log.wal"),
            Some((turn, _)) if turn == mark.turn && at != next => {
                return damaged("a record in the middle of log.wal cannot be read");
            }
            Some((turn, content)) if turn == mark.turn => {
                records.push(WalRecord::decode(Bytes::copy_from_slice(content)).map_err(WireError::from)?);
                next += (HEAD + content.len() + CRC).next_multiple_of(PAGE);
            }
            _ => {}
        }
    }
    Ok(records)
}

/// The pages of a record that is written `at` that place.
fn frame(secret: u64, turn: u64, at: usize, content: &[u8]) -> Vec<u8> {
    let length = (HEAD + content.len() + CRC).next_multiple_of(PAGE);
    let mut bytes = Vec::with_capacity(length);
    bytes.put_u64(turn);
    bytes.put_u32(content.len() as u32);
    bytes.put_slice(content);
    bytes.put_u64(checksum(secret, at, &bytes));
    bytes.resize(length, 0);
    bytes
}

/// The turn and the content of the record `at` that place, if a whole one is there.
fn unframe(secret: u64, file: &[u8], at: usize) -> Option<(u64, &[u8])> {
    let mut head = file.get(at..)?;
    let (turn, length) = (head.try_get_u64().ok()?, head.try_get_u32().ok()? as usize);
    let (covered, mut rest) = file[at..].split_at_checked(HEAD.checked_add(length)?)?;
    (rest.try_get_u64().ok()? == checksum(secret, at, covered)).then_some((turn, &covered[HEAD..]))
}

fn checksum(secret: u64, at: usize, bytes: &[u8]) -> u64 {
    let mut crc = Crc::new(CrcAlgorithm::Crc64Nvme);
    for part in [&secret.to_be_bytes(), &(at as u64).to_be_bytes(), bytes] {
        crc.update(part);
    }
    crc.finalize()
}
