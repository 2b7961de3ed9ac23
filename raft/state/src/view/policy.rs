//! Queries for the admission policy, the history of policies, signature verification results and encrypted secrets.

use trow_raft_types::Digest;

use super::{View, unreadable};
use crate::key::{self, Table, meta};
use crate::row::{PolicyRow, RevisionRow, SealedRow, VerdictRow};
use crate::rows::Rows as _;
use crate::{PolicyKind, StateError};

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

    /// Returns the revisions that are kept of a policy, oldest first. The last one is current.
    pub fn revisions(&self, kind: PolicyKind) -> Result<Vec<(u64, RevisionRow)>, StateError> {
        self.rows.revisions(kind)
    }

    /// Returns a revision of a policy, if it is kept.
    pub fn policy_at(&self, kind: PolicyKind, revision: u64) -> Result<Option<PolicyRow>, StateError> {
        let document = self.rows.get(kind.location().0, &key::index(revision))?;
        Ok(document.map(|document| PolicyRow { revision, document: document.into() }))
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
