//! Reads the access document, the Roles of Kubernetes, robots, and how far receivers of events are.

use super::View;
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::{PolicyRow, RobotRow, Row as _};
use crate::rows::Rows as _;

/// Says cheaply whether anything changed that decides who may do what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessVersions {
    /// The revision of the access document; 0 if there is none.
    pub document: u64,
    /// The revision of the Roles; 0 if there never were any.
    pub roles: u64,
    /// How many robots there are.
    pub robots: u64,
    /// How often all tokens were voided.
    pub log_outs: u64,
}

impl View {
    /// See [`AccessVersions`].
    pub fn access_versions(&self) -> Result<AccessVersions, StateError> {
        let number = |key| self.rows.number(Table::Meta, key);
        Ok(AccessVersions {
            document: number(meta::ACCESS)?,
            roles: number(meta::ROLES)?,
            robots: number(meta::ROBOTS)?,
            log_outs: number(meta::LOG_OUTS)?,
        })
    }

    /// The access document, if one was ever set.
    pub fn access(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Access, meta::ACCESS)
    }

    /// The rules that the Roles of Kubernetes amount to, if they were ever set.
    pub fn roles(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Roles, meta::ROLES)
    }

    /// The robot of this name.
    pub fn robot(&self, name: &str) -> Result<Option<RobotRow>, StateError> {
        self.rows.row(Table::Robot, name.as_bytes())
    }

    /// All robots, by name.
    pub fn robots(&self) -> Result<Vec<(String, RobotRow)>, StateError> {
        self.rows.collect(Table::Robot, &[], |name, row| text(name).zip(RobotRow::decode(row)))
    }

    /// The receivers of events by name, each with the log index up to which it has been sent everything.
    pub fn delivered(&self) -> Result<Vec<(String, u64)>, StateError> {
        self.rows
            .collect(Table::Delivered, &[], |name, index| Some((text(name)?, key::split_number(index)?.0)))
    }

    /// The document in `table`, whose revision is the single value `revision`.
    pub(super) fn document(&self, table: Table, revision: &[u8]) -> Result<Option<PolicyRow>, StateError> {
        let revision = self.rows.number(Table::Meta, revision)?;
        if revision == 0 {
            return Ok(None);
        }
        let document =
            self.rows.get(table, &key::index(revision))?.ok_or_else(|| super::unreadable(table))?;
        Ok(Some(PolicyRow { revision, document: document.into() }))
    }
}

fn text(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}
