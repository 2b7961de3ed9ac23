//! The state hash: an incrementally updated sum of all row hashes.
//!
//! Nodes that applied the same entries have the same hash, regardless of batching. It detects divergence
//! between nodes, but does not protect against forgery. For a manifest body, only its key, the digest, is
//! hashed.

use trow_raft_types::{Algorithm, Hasher};

use crate::StateError;
use crate::key::{Table, meta};
use crate::proto;
use crate::row::Row;
use crate::rows::Rows;

/// Hashes are compared at log indexes that are a multiple of this.
pub(super) const COMPARE_INTERVAL: u64 = 16;

/// Returns one row's contribution to the state hash.
pub(super) fn of_row(table: Table, key: &[u8], value: &[u8]) -> u64 {
    let value = if table == Table::Body { &[] } else { value };
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.update(&[table as u8]);
    hasher.update(&(key.len() as u64).to_be_bytes());
    hasher.update(key);
    hasher.update(value);
    hasher.finish().prefix_u64()
}

/// A state hash and the log index at which it was taken.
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

/// Returns the hash at the last multiple of [`COMPARE_INTERVAL`] and that index; zeros before any entry.
pub(super) fn reported(rows: &impl Rows) -> Result<(u64, u64), StateError> {
    let found: Option<HashAt> = rows.row(Table::Consensus, meta::HASH_AT)?;
    Ok(found.map_or((0, 0), |one| (one.hash, one.at)))
}
