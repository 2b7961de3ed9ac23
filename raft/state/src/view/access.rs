//! Queries for the access policy, Kubernetes Roles, robot accounts and the delivery progress of event sinks.

use trow_raft_types::command::SAFE_DEFAULTS_LEVEL;

use super::View;
use crate::key::{self, Table, meta};
use crate::row::{PolicyRow, RobotRow, Row as _};
use crate::rows::Rows as _;
use crate::{StateError, StoredSeed};

/// Revisions and counters for cheaply detecting changes that affect authorization.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessVersions {
    /// The revision of the access policy, or 0 if there is none.
    pub document: u64,
    /// Whether an upgrade has stored that revision, in place of the earlier defaults.
    pub is_kept: bool,
    /// The revision of the Kubernetes Roles, or 0 if they were never set.
    pub roles: u64,
    /// The number of robot accounts.
    pub robots: u64,
    /// The number of times all tokens were revoked.
    pub log_outs: u64,
    /// The random part of the token signing key.
    pub token_seed: Option<StoredSeed>,
    /// Whether the cluster is still below [`SAFE_DEFAULTS_LEVEL`], and so has the earlier default permissions.
    pub has_earlier_defaults: bool,
    /// The log index up to which imported images of unknown visibility require no login, as an upgrade has stored it.
    pub public_imports_until: u64,
}

impl View {
    /// Returns the current [`AccessVersions`].
    pub fn access_versions(&self) -> Result<AccessVersions, StateError> {
        let number = |key| self.rows.number(Table::Meta, key);
        let document = number(meta::ACCESS)?;
        Ok(AccessVersions {
            document,
            is_kept: document > 0 && document == number(meta::KEPT_ACCESS)?,
            roles: number(meta::ROLES)?,
            robots: number(meta::ROBOTS)?,
            log_outs: number(meta::LOG_OUTS)?,
            token_seed: StoredSeed::read(self)?,
            // A node without a cluster has the level 0.
            has_earlier_defaults: (1..SAFE_DEFAULTS_LEVEL.into()).contains(&number(meta::LEVEL)?),
            public_imports_until: number(meta::PUBLIC_IMPORTS_UNTIL)?,
        })
    }

    /// Returns the Unix milliseconds since which the cluster has safe defaults, which is 0 if it has always had them.
    pub fn safe_defaults_since(&self) -> Result<Option<u64>, StateError> {
        let since = self.rows.number(Table::Meta, meta::SAFE_DEFAULTS_SINCE)?;
        Ok((self.level()? >= SAFE_DEFAULTS_LEVEL).then_some(since))
    }

    /// Returns the access policy, if one was ever set.
    pub fn access(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Access, meta::ACCESS)
    }

    /// Returns the access rules derived from Kubernetes Roles, if they were ever set.
    pub fn roles(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Roles, meta::ROLES)
    }

    /// Returns the robot account with this name.
    pub fn robot(&self, name: &str) -> Result<Option<RobotRow>, StateError> {
        self.rows.row(Table::Robot, name.as_bytes())
    }

    /// Returns all robot accounts, ordered by name.
    pub fn robots(&self) -> Result<Vec<(String, RobotRow)>, StateError> {
        self.rows.collect(Table::Robot, &[], |name, row| text(name).zip(RobotRow::decode(row)))
    }

    /// Returns each event sink's name and the log index up to which all events were delivered, ordered by name.
    pub fn delivered(&self) -> Result<Vec<(String, u64)>, StateError> {
        self.rows
            .collect(Table::Delivered, &[], |name, index| Some((text(name)?, key::split_number(index)?.0)))
    }

    /// Returns the ID and the JSON of each event that is set aside for `sink`.
    pub fn events_aside(&self, sink: &str) -> Result<Vec<(String, String)>, StateError> {
        self.rows.collect(Table::EventAside, &key::event(sink, ""), |id, json| text(id).zip(text(json)))
    }

    /// Returns the document in `table` whose revision is stored under the `Meta` key `revision`.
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
