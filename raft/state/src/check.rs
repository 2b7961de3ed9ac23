//! Reads all rows of a state, to find those that went bad on disk.
//!
//! The state hash is updated with each change, so it does not notice a row that changes by itself. Here it is computed
//! anew. Once the two differ they stay different, also when the bad row is overwritten or removed: what is subtracted
//! then is not what was added. Tables of a feature level that is not in force are empty, and add nothing.

use super::key::{self, Table, meta};
use super::rows::Rows as _;
use super::{StateError, View, hash, valid};

/// The last entry of `view`, and the state hash that was kept up to there.
pub fn kept_hash(view: &View) -> Result<(u64, u64), StateError> {
    Ok((view.applied()?, view.rows().number(Table::Consensus, meta::HASH)?))
}

/// What is wrong with the rows of `view`, if anything is. `read` hears the bytes of each. Blocks.
pub fn damage(view: &View, read: &mut dyn FnMut(usize)) -> Result<Option<String>, StateError> {
    let (mut sum, mut damage) = (0_u64, None);
    for &table in Table::ALL {
        view.rows().scan(table, &[], None, &mut |key, value| {
            read(key.len() + value.len());
            if table.is_agreed() {
                sum = sum.wrapping_add(hash::of_row(table, key, value));
            }
            if !valid::row(table, key, value) {
                damage = Some(match key::split_digest(key).filter(|_| table == Table::Body) {
                    Some((digest, _)) => format!("manifest {digest} does not match its digest"),
                    None => format!("table {} has an unreadable row", table.name()),
                });
            }
            Ok(damage.is_none())
        })?;
        if damage.is_some() {
            return Ok(damage);
        }
    }
    Ok((sum != kept_hash(view)?.1).then(|| "the rows do not match the state hash".to_owned()))
}
