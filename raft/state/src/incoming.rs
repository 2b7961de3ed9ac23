//! Splits a snapshot stream into rows and validates them. See [`super::export`] for the format.
//!
//! Each row is validated individually. At the end, the rows must match the state hash included in the stream.

use trow_raft_types::command::max_level;
use trow_raft_types::limits::RPC_MAX;

use crate::export::HEADER_LEN;
use crate::key::{Table, meta};
use crate::{StateError, hash, valid};

/// The maximum key and value lengths accepted. Log entries can only produce shorter rows.
const KEY_MAX: usize = 4 << 10;
const VALUE_MAX: usize = RPC_MAX;

/// An error importing rows into a metadata store.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The data is invalid: the sender is faulty or its key is compromised.
    #[error("invalid snapshot data: {0}")]
    Invalid(String),
    /// The local disk failed, or the data has a feature level that this build does not support.
    #[error(transparent)]
    State(#[from] StateError),
}

fn invalid(why: impl Into<String>) -> ImportError {
    ImportError::Invalid(why.into())
}

/// An incremental parser for a stream of rows.
#[derive(Default)]
pub(super) struct IncomingRows {
    /// Buffered bytes of an incomplete row.
    partial: Vec<u8>,
    last: Option<(u8, Vec<u8>)>,
    /// The hash of the rows read so far. `claimed` is the state hash included in the stream.
    hash: u64,
    claimed: u64,
}

impl IncomingRows {
    /// Calls `take` for each row that `bytes` completes. Chunks need not be aligned to row boundaries.
    pub(super) fn push(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(Table, &[u8], &[u8]) -> Result<(), StateError>,
    ) -> Result<(), ImportError> {
        self.partial.extend_from_slice(bytes);
        let mut begun = std::mem::take(&mut self.partial);
        let mut from = 0;
        while let Some((number, key, value)) = next(&begun[from..])? {
            take(self.check(number, key, value)?, key, value)?;
            from += HEADER_LEN + key.len() + value.len();
        }
        begun.drain(..from);
        self.partial = begun;
        Ok(())
    }

    fn check(&mut self, number: u8, key: &[u8], value: &[u8]) -> Result<Table, ImportError> {
        let Some(table) = Table::ALL.get(usize::from(number)).copied() else {
            return Err(invalid(format!("unknown table {number}")));
        };
        let place = (number, key);
        if self.last.as_ref().is_some_and(|(number, key)| (*number, key.as_slice()) >= place) {
            return Err(invalid(format!("rows of table {} are out of order", table.name())));
        }
        // Check the level now, before reaching rows that this build does not recognize.
        if table == Table::Meta && key == meta::LEVEL {
            let level = value.try_into().map_or(0, u64::from_be_bytes);
            if level > u64::from(max_level()) {
                return Err(StateError::Level { level: u32::try_from(level).unwrap_or(u32::MAX) }.into());
            }
        }
        if !valid::row(table, key, value) {
            return Err(invalid(format!("table {} has an unreadable row", table.name())));
        }
        if table.is_hashed() {
            self.hash = self.hash.wrapping_add(hash::of_row(table, key, value));
        } else if key == meta::HASH {
            self.claimed = value.try_into().map_or(0, u64::from_be_bytes);
        }
        self.last = Some((number, key.to_vec()));
        Ok(table)
    }

    /// Checks that the stream is complete and matches its hash. Call it after the last bytes.
    pub(super) fn finish(&self) -> Result<(), ImportError> {
        if !self.partial.is_empty() {
            return Err(invalid("truncated in the middle of a row"));
        }
        if self.hash != self.claimed {
            return Err(invalid("the rows do not match the state hash"));
        }
        Ok(())
    }
}

/// A table's number, a key and a value.
type Row<'b> = (u8, &'b [u8], &'b [u8]);

/// Parses the first row of `bytes`, or returns `None` if it is incomplete.
fn next(bytes: &[u8]) -> Result<Option<Row<'_>>, ImportError> {
    let Some((&[number, a, b, c, d, e, f, g, h], rest)) = bytes.split_first_chunk::<HEADER_LEN>() else {
        return Ok(None);
    };
    let (key, value) = (u32::from_be_bytes([a, b, c, d]) as usize, u32::from_be_bytes([e, f, g, h]) as usize);
    if key > KEY_MAX || value > VALUE_MAX {
        return Err(invalid("a row exceeds the maximum size"));
    }
    let Some((key, rest)) = rest.split_at_checked(key) else { return Ok(None) };
    Ok(rest.get(..value).map(|value| (number, key, value)))
}
