//! The state hash: a sum over all rows, updated with each change.
//!
//! Nodes that applied the same entries have the same sum, whatever the batches were. It finds nodes whose
//! states differ, but is no defence against forgery. For a manifest's bytes only their digest is hashed,
//! which is the key.

use trow_raft_types::{Algorithm, Hasher};

use super::StateError;
use super::key::{Table, meta};
use super::row::Row;
use super::rows::Rows;
use crate::proto;

/// Hashes are compared at log indexes that are a multiple of this.
pub(super) const EVERY: u64 = 16;

/// What one row adds to the sum.
pub(super) fn of_row(table: Table, key: &[u8], value: &[u8]) -> u64 {
    let value = if table == Table::Body { &[] } else { value };
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.update(&[table as u8]);
    hasher.update(&(key.len() as u64).to_be_bytes());
    hasher.update(key);
    hasher.update(value);
    hasher.finish().number()
}

/// A hash and the index it is of.
pub(super) struct HashAt {
    pub(super) hash: u64,
    pub(super) at: u64,
}

impl Row for HashAt {
    const TABLE: &'static str = "consensus";
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&proto::HashAt { hash: self.hash, at: self.at })
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row: proto::HashAt = prost::Message::decode(bytes).ok()?;
        Some(HashAt { hash: row.hash, at: row.at })
    }
}

/// The hash at the last multiple of [`EVERY`], and that index; zeros before the first entry.
pub(super) fn reported(rows: &impl Rows) -> Result<(u64, u64), StateError> {
    let found: Option<HashAt> = rows.row(Table::Consensus, meta::HASH_AT)?;
    Ok(found.map_or((0, 0), |one| (one.hash, one.at)))
}
