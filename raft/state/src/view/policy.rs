//! Reads the admission policy, verdicts on signatures, and sealed secrets.

use trow_raft_types::Digest;

use super::{View, unreadable};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::{PolicyRow, SealedRow, VerdictRow};
use crate::rows::Rows as _;

impl View {
    /// The current revision of the policy, if one was ever set. Cheaper than to read the policy.
    pub fn policy_revision(&self) -> Result<Option<u64>, StateError> {
        let revision = self.rows.number(Table::Meta, meta::POLICY)?;
        Ok((revision > 0).then_some(revision))
    }

    /// The current policy, if one was ever set.
    pub fn policy(&self) -> Result<Option<PolicyRow>, StateError> {
        let Some(revision) = self.policy_revision()? else { return Ok(None) };
        let document = self.rows.get(Table::Policy, &key::index(revision))?;
        let document = document.ok_or_else(|| unreadable(Table::Policy))?.into();
        Ok(Some(PolicyRow { revision, document }))
    }

    /// The names of the keys of the current policy that are known to have signed the manifest, ascending.
    pub fn verdict(&self, digest: &Digest) -> Result<Option<Vec<String>>, StateError> {
        let row: Option<VerdictRow> = self.rows.row(Table::Verdict, &key::digest(digest))?;
        Ok(row.map(|row| row.signed_by))
    }

    /// The secret of this name, encrypted.
    pub fn sealed(&self, name: &str) -> Result<Option<SealedRow>, StateError> {
        self.rows.row(Table::Sealed, name.as_bytes())
    }
}
