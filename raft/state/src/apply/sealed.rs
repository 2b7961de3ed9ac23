//! Stores encrypted secrets. Only the nodes can decrypt them, and the state machine treats them as opaque.
//!
//! If two nodes concurrently store a secret with the same name, the second write is rejected.

use bytes::Bytes;
use trow_raft_types::Rejection;
use trow_raft_types::limits::{SEALED_COUNT_MAX, SEALED_MAX, SEALED_NAME_MAX};

use super::{Context, Effect};
use crate::key::Table;
use crate::row::SealedRow;
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `PutSealed`.
pub(super) fn put(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    name: &str,
    base: u64,
    ciphertext: &Bytes,
) -> Effect {
    let is_name =
        (1..=SEALED_NAME_MAX).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_name || ciphertext.len() > SEALED_MAX {
        return Ok(Err(Rejection::Invalid));
    }
    let known: Option<SealedRow> = writer.row(Table::Sealed, name.as_bytes())?;
    let current = known.map_or(0, |row| row.index);
    if base != current {
        return Ok(Err(Rejection::RevisionDiffers { current }));
    }
    if current == 0 && writer.suffixes(Table::Sealed, &[])?.len() as u64 >= SEALED_COUNT_MAX {
        return Ok(Err(Rejection::TooMany { limit: SEALED_COUNT_MAX }));
    }
    let row = SealedRow { index: cx.index, ciphertext: ciphertext.clone() };
    writer.put_row(Table::Sealed, name.as_bytes(), &row)?;
    Ok(Ok(cx.index))
}
