//! The replicated policies, and where each is stored.

use crate::key::{Table, meta};

/// The kind of a replicated policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyKind {
    /// The access policy.
    Access,
    /// The access rules derived from Kubernetes Roles. Only their current revision is kept.
    Roles,
    /// The admission policy.
    Policy,
    /// The retention policy.
    Retention,
    /// The replication policy.
    Replication,
}

impl PolicyKind {
    /// Returns the table with the text of each revision, and the `Meta` key of the current revision.
    pub(crate) fn location(self) -> (Table, &'static [u8]) {
        match self {
            PolicyKind::Access => (Table::Access, meta::ACCESS),
            PolicyKind::Roles => (Table::Roles, meta::ROLES),
            PolicyKind::Policy => (Table::Policy, meta::POLICY),
            PolicyKind::Retention => (Table::Retention, meta::RETENTION),
            PolicyKind::Replication => (Table::Replication, meta::REPLICATION),
        }
    }
}
