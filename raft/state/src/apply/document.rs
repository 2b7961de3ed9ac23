//! Stores configuration documents, keeping only the current revision of each.
//!
//! Documents are not parsed here. The proposer has validated them.

use trow_raft_types::Rejection;
use trow_raft_types::limits::POLICY_MAX;

use super::{Context, Effect};
use crate::key::{self, Table, meta};
use crate::rows::Rows;
use crate::writer::Writer;

/// A document's table, and the `Meta` key that stores its revision.
pub(super) struct Location(Table, &'static [u8]);

pub(super) const RETENTION: Location = Location(Table::Retention, meta::RETENTION);
pub(super) const ACCESS: Location = Location(Table::Access, meta::ACCESS);
pub(super) const ROLES: Location = Location(Table::Roles, meta::ROLES);

/// Stores a document with the entry's index as its revision. Does nothing if the content is unchanged.
pub(super) fn set(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    Location(table, revision): Location,
    base: Option<u64>,
    document: &[u8],
) -> Effect {
    if document.len() > POLICY_MAX {
        return Ok(Err(Rejection::Invalid));
    }
    let current = writer.number(Table::Meta, revision)?;
    if base.is_some_and(|base| base != current) {
        return Ok(Err(Rejection::RevisionDiffers { current }));
    }
    if writer.get(table, &key::index(current))?.is_some_and(|old| old == *document) {
        return Ok(Ok(current));
    }
    writer.remove(table, &key::index(current))?;
    writer.put(table, &key::index(cx.index), document)?;
    writer.set_number(Table::Meta, revision, cx.index)?;
    Ok(Ok(cx.index))
}
