//! Splits a stream into rows and checks them; see [`super::export`] for the format.
//!
//! Each row is checked by itself, and at the end all of them must have the state hash that is among them.

use trow_raft_types::command::max_level;
use trow_raft_types::limits::RPC_MAX;

use super::export::HEAD;
use super::key::{Table, meta};
use super::{StateError, hash, valid};

/// The longest key and the longest value that are accepted. Rows that entries can make are shorter.
const KEY_MAX: usize = 4 << 10;
const VALUE_MAX: usize = RPC_MAX;

/// The rows cannot be made into a state.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The sender is broken, or somebody else has its key.
    #[error("invalid snapshot data: {0}")]
    Forged(String),
    /// This node's disk failed, or the state has a higher feature level than this build.
    #[error(transparent)]
    State(#[from] StateError),
}

fn forged(why: impl Into<String>) -> ImportError {
    ImportError::Forged(why.into())
}

/// A stream of rows that is being read.
#[derive(Default)]
pub(super) struct IncomingRows {
    /// The beginning of a row whose end has not come yet.
    begun: Vec<u8>,
    last: Option<(u8, Vec<u8>)>,
    /// The state hash of the rows so far, and the one that is among them.
    hash: u64,
    claimed: u64,
}

impl IncomingRows {
    /// Gives `take` the rows that end in `bytes`. These may begin and end in the middle of a row.
    pub(super) fn push(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(Table, &[u8], &[u8]) -> Result<(), StateError>,
    ) -> Result<(), ImportError> {
        self.begun.extend_from_slice(bytes);
        let mut begun = std::mem::take(&mut self.begun);
        let mut from = 0;
        while let Some((number, key, value)) = next(&begun[from..])? {
            take(self.check(number, key, value)?, key, value)?;
            from += HEAD + key.len() + value.len();
        }
        begun.drain(..from);
        self.begun = begun;
        Ok(())
    }

    fn check(&mut self, number: u8, key: &[u8], value: &[u8]) -> Result<Table, ImportError> {
        let Some(table) = Table::ALL.get(usize::from(number)).copied() else {
            return Err(forged(format!("unknown table {number}")));
        };
        let place = (number, key);
        if self.last.as_ref().is_some_and(|(number, key)| (*number, key.as_slice()) >= place) {
            return Err(forged(format!("rows of table {} are out of order", table.name())));
        }
        // Checked here, because rows that this build does not know would follow.
        if table == Table::Meta && key == meta::LEVEL {
            let level = value.try_into().map_or(0, u64::from_be_bytes);
            if level > u64::from(max_level()) {
                return Err(StateError::Level { level: u32::try_from(level).unwrap_or(u32::MAX) }.into());
            }
        }
        if !valid::row(table, key, value) {
            return Err(forged(format!("table {} has an unreadable row", table.name())));
        }
        if table.is_agreed() {
            self.hash = self.hash.wrapping_add(hash::of_row(table, key, value));
        } else if key == meta::HASH {
            self.claimed = value.try_into().map_or(0, u64::from_be_bytes);
        }
        self.last = Some((number, key.to_vec()));
        Ok(table)
    }

    /// To be called after the last bytes.
    pub(super) fn finish(&self) -> Result<(), ImportError> {
        if !self.begun.is_empty() {
            return Err(forged("truncated in the middle of a row"));
        }
        if self.hash != self.claimed {
            return Err(forged("the rows do not match the state hash"));
        }
        Ok(())
    }
}

/// A table's number, a key and a value.
type Row<'b> = (u8, &'b [u8], &'b [u8]);

/// The first row of `bytes`, if it is complete.
fn next(bytes: &[u8]) -> Result<Option<Row<'_>>, ImportError> {
    let Some((&[number, a, b, c, d, e, f, g, h], rest)) = bytes.split_first_chunk::<HEAD>() else {
        return Ok(None);
    };
    let (key, value) = (u32::from_be_bytes([a, b, c, d]) as usize, u32::from_be_bytes([e, f, g, h]) as usize);
    if key > KEY_MAX || value > VALUE_MAX {
        return Err(forged("a row exceeds the maximum size"));
    }
    let Some((key, rest)) = rest.split_at_checked(key) else { return Ok(None) };
    Ok(rest.get(..value).map(|value| (number, key, value)))
}
