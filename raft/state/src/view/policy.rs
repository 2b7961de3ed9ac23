//! Queries for the admission policy, signature verification results and encrypted secrets.

use trow_raft_types::Digest;

use super::{View, unreadable};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::{PolicyRow, SealedRow, VerdictRow};
use crate::rows::Rows as _;

impl View {
    /// Returns the current policy revision, if a policy was ever set. Cheaper than reading the policy.
    pub fn policy_revision(&self) -> Result<Option<u64>, StateError> {
        let revision = self.rows.number(Table::Meta, meta::POLICY)?;
        Ok((revision > 0).then_some(revision))
    }

    /// Returns the current policy, if one was ever set.
    pub fn policy(&self) -> Result<Option<PolicyRow>, StateError> {
        let Some(revision) = self.policy_revision()? else { return Ok(None) };
        let document = self.rows.get(Table::Policy, &key::index(revision))?;
        let document = document.ok_or_else(|| unreadable(Table::Policy))?.into();
        Ok(Some(PolicyRow { revision, document }))
    }

    /// Returns the names of the current policy's keys known to have signed the manifest, in ascending order.
    pub fn verdict(&self, digest: &Digest) -> Result<Option<Vec<String>>, StateError> {
        let row: Option<VerdictRow> = self.rows.row(Table::Verdict, &key::digest(digest))?;
        Ok(row.map(|row| row.signed_by))
    }

    /// Returns the encrypted secret with this name.
    pub fn sealed(&self, name: &str) -> Result<Option<SealedRow>, StateError> {
        self.rows.row(Table::Sealed, name.as_bytes())
    }
}
