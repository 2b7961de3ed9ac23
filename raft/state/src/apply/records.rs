//! The command that changes generic records.

use std::collections::{BTreeMap, BTreeSet};

use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{RecordChange, Rejection};

use super::{Context, Effect};
use crate::key::{self, Table};
use crate::row::{RecordRow, RecordSummary};
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `ChangeRecords`.
pub(super) fn change(writer: &mut Writer<'_>, cx: &Context<'_>, changes: &[RecordChange]) -> Effect {
    if changes.len() > RECORD_CHANGES_MAX {
        return Ok(Err(Rejection::TooMany { limit: RECORD_CHANGES_MAX as u64 }));
    }
    let mut seen = BTreeSet::new();
    if !changes
        .iter()
        .all(|change| change.is_valid() && seen.insert((change.class, &change.kind, &change.key)))
    {
        return Ok(Err(Rejection::Invalid));
    }
    // The number of records that each changed kind has before and after the command.
    let mut counts = BTreeMap::new();
    for RecordChange { kind, class, key, base, value, .. } in changes {
        let table = Table::of_records(*class);
        let current = writer.row::<RecordRow>(table, &key::record(kind, key))?.map_or(0, |row| row.revision);
        if current != *base {
            return Ok(Err(Rejection::RevisionDiffers { current }));
        }
        if current > 0 || value.is_some() {
            let count = writer.row::<RecordSummary>(table, kind.as_bytes())?.unwrap_or_default().count;
            let (_, after) = counts.entry((*class, kind)).or_insert((count, count));
            *after = after.saturating_add(value.is_some().into()).saturating_sub((current > 0).into());
        }
    }
    let exceeds_limit = |change: &&RecordChange| {
        counts
            .get(&(change.class, &change.kind))
            .is_some_and(|(before, after)| after > before && *after > change.limit)
    };
    if let Some(change) = changes.iter().find(exceeds_limit) {
        return Ok(Err(Rejection::TooMany { limit: change.limit }));
    }
    for RecordChange { kind, class, key, value, .. } in changes {
        let (table, key) = (Table::of_records(*class), key::record(kind, key));
        match value {
            Some(value) => {
                writer.put_row(table, &key, &RecordRow { revision: cx.index, value: value.to_vec() })?
            }
            None => drop(writer.remove(table, &key)?),
        }
    }
    for ((class, kind), (_, count)) in counts {
        writer.put_row(
            Table::of_records(class),
            kind.as_bytes(),
            &RecordSummary { revision: cx.index, count },
        )?;
    }
    Ok(Ok(cx.index))
}
