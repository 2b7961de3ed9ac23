//! Stores policies and their earlier revisions.
//!
//! Policies are not parsed here. The proposer has validated them.

use trow_raft_types::Rejection;
use trow_raft_types::command::HISTORY_LEVEL;
use trow_raft_types::limits::POLICY_MAX;

use super::{Context, Effect};
use crate::key::{self, Table};
use crate::limits::{REVISION_BYTES_MAX, REVISIONS_MAX};
use crate::row::RevisionRow;
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{PolicyKind, StateError};

/// Stores a policy with the entry's index as its revision. Does nothing if the content is unchanged.
pub(super) fn set(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    kind: PolicyKind,
    base: Option<u64>,
    document: &[u8],
) -> Effect {
    if document.len() > POLICY_MAX {
        return Ok(Err(Rejection::Invalid));
    }
    let (table, revision) = kind.location();
    let current = writer.number(Table::Meta, revision)?;
    if base.is_some_and(|base| base != current) {
        return Ok(Err(Rejection::RevisionDiffers { current }));
    }
    if writer.get(table, &key::index(current))?.is_some_and(|old| old == *document) {
        return Ok(Ok(current));
    }
    if cx.level >= HISTORY_LEVEL && kind != PolicyKind::Roles {
        let row = RevisionRow { at: cx.now, by: cx.actor.to_owned(), size: document.len() as u64 };
        extend_history(writer, kind, (cx.index, row))?;
    } else {
        writer.remove(table, &key::index(current))?;
    }
    writer.put(table, &key::index(cx.index), document)?;
    writer.set_number(Table::Meta, revision, cx.index)?;
    Ok(Ok(cx.index))
}

/// Adds the `new` revision to the history, and removes the oldest revisions that exceed the limits.
fn extend_history(
    writer: &mut Writer<'_>,
    kind: PolicyKind,
    new: (u64, RevisionRow),
) -> Result<(), StateError> {
    let ((table, _), mut history) = (kind.location(), writer.revisions(kind)?);
    history.push(new);
    // The previous revision has no row yet if it was set at a lower feature level.
    for (revision, row) in history.iter().rev().take(2) {
        writer.put_row(Table::Revision, &key::revision(table, *revision), row)?;
    }
    let mut bytes = 0;
    for (newer, (revision, row)) in history.iter().rev().enumerate() {
        bytes += row.size;
        if newer >= REVISIONS_MAX || bytes > REVISION_BYTES_MAX {
            writer.remove(Table::Revision, &key::revision(table, *revision))?;
            writer.remove(table, &key::index(*revision))?;
        }
    }
    Ok(())
}
