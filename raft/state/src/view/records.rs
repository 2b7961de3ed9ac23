//! Queries for generic records.

use trow_raft_types::RecordKind;

use super::View;
use crate::StateError;
use crate::key::{self, Table};
use crate::row::{RecordRow, RecordSummary, Row as _};
use crate::rows::Rows as _;

impl View {
    /// Returns the record of `kind` with this key.
    pub fn record(&self, kind: RecordKind, key: &str) -> Result<Option<RecordRow>, StateError> {
        self.rows.row(Table::of_records(kind.class), &key::record(kind.name.as_str(), key))
    }

    /// Returns the number of records of `kind`, and the revision of their last change.
    pub fn record_summary(&self, kind: RecordKind) -> Result<RecordSummary, StateError> {
        Ok(self.rows.row(Table::of_records(kind.class), kind.name.as_str().as_bytes())?.unwrap_or_default())
    }

    /// Calls `visit` with each record of `kind` after the key `after`, in key order, until it returns false.
    pub fn records_after(
        &self,
        kind: RecordKind,
        after: Option<&str>,
        visit: &mut dyn FnMut(&str, RecordRow) -> bool,
    ) -> Result<(), StateError> {
        let (table, prefix) = (Table::of_records(kind.class), key::record(kind.name.as_str(), ""));
        let (from, to) = (super::resume(&prefix, after.map(str::as_bytes)), key::after_prefix(&prefix));
        self.rows.scan(table, &from, to.as_deref(), &mut |key, value| {
            let key = std::str::from_utf8(&key[prefix.len()..]).map_err(|_| super::unreadable(table))?;
            Ok(visit(key, RecordRow::read(value)?))
        })
    }

    /// Calls `visit` with each record of `kind` whose key starts with `prefix`, in key order.
    pub fn scan_records(
        &self,
        kind: RecordKind,
        prefix: &str,
        visit: &mut dyn FnMut(&str, RecordRow) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let table = Table::of_records(kind.class);
        self.rows.scan_prefix(table, &key::record(kind.name.as_str(), prefix), &mut |key, value| {
            let key = std::str::from_utf8(&key[kind.name.as_str().len() + 1..])
                .map_err(|_| super::unreadable(table))?;
            visit(key, RecordRow::read(value)?).map(|()| true)
        })
    }
}
