//! Scans all rows of the metadata store to detect on-disk corruption.
//!
//! The state hash is updated incrementally, so it does not reflect silent corruption. This module recomputes
//! it. Once the two hashes differ they stay different, even if the corrupt row is overwritten or removed,
//! because the value subtracted is not the one that was added. Tables of inactive feature levels are empty
//! and contribute nothing.

use crate::key::{self, Table, meta};
use crate::rows::Rows as _;
use crate::{StateError, View, hash, valid};

/// Returns the applied index of `view` and the stored state hash at that index.
pub fn stored_hash(view: &View) -> Result<(u64, u64), StateError> {
    Ok((view.applied()?, view.rows().number(Table::Consensus, meta::HASH)?))
}

/// Returns a description of any corruption in `view`. Calls `read` with the size of each row. Blocks.
pub fn find_corruption(view: &View, read: &mut dyn FnMut(usize)) -> Result<Option<String>, StateError> {
    let (mut sum, mut corruption) = (0_u64, None);
    for &table in Table::ALL {
        view.rows().scan(table, &[], None, &mut |key, value| {
            read(key.len() + value.len());
            if table.is_hashed() {
                sum = sum.wrapping_add(hash::of_row(table, key, value));
            }
            if !valid::row(table, key, value) {
                corruption = Some(match key::split_digest(key).filter(|_| table == Table::Body) {
                    Some((digest, _)) => format!("manifest {digest} does not match its digest"),
                    None => format!("table {} has an unreadable row", table.name()),
                });
            }
            Ok(corruption.is_none())
        })?;
        if corruption.is_some() {
            return Ok(corruption);
        }
    }
    Ok((sum != stored_hash(view)?.1).then(|| "the rows do not match the state hash".to_owned()))
}
