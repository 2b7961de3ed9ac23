//! Generic records, which let a feature store state without a command or a feature level of its own.
//!
//! A record maps a kind and a key to a revision and a value. The metadata store never parses values. By convention
//! they are JSON objects, whose readers default missing fields and whose writers preserve unknown ones.

mod name;

use bytes::Bytes;

use crate::limits::{RECORD_KEY_MAX, RECORD_KIND_MAX, RECORD_VALUE_MAX};
pub use name::{RecordName, Sharing};

/// Whether backups include a kind of record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordClass {
    /// Backups include the records.
    BackedUp,
    /// Only this cluster's nodes store the records.
    ClusterLocal,
}

/// The definition of a kind of record.
#[derive(Clone, Copy, Debug)]
pub struct RecordKind {
    /// The name.
    pub name: RecordName,
    /// Whether backups include the records.
    pub class: RecordClass,
    /// The maximum number of records.
    pub limit: u64,
}

/// The change of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordChange {
    /// See [`RecordKind::name`].
    pub kind: String,
    /// See [`RecordKind::class`].
    pub class: RecordClass,
    /// See [`RecordKind::limit`].
    pub limit: u64,
    /// The record's key.
    pub key: String,
    /// The expected revision, or 0 if the record must not exist.
    pub base: u64,
    /// The new value, or `None` to remove the record.
    pub value: Option<Bytes>,
}

/// The audit record of a change of records. Empty fields are omitted from the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordAudit {
    /// The type, such as `io.trow.sso.changed`.
    pub kind: String,
    /// The affected object.
    pub subject: String,
    /// The kind of change.
    pub action: String,
    /// The affected repository.
    pub repository: String,
    /// The digest of the affected manifest.
    pub digest: String,
    /// The reason for the change, or its details.
    pub reason: String,
}

impl RecordKind {
    /// Returns the change that replaces revision `base` of a record with `value`.
    pub fn change(self, key: &str, base: u64, value: Option<Bytes>) -> RecordChange {
        let RecordKind { name, class, limit } = self;
        RecordChange { kind: name.as_str().to_owned(), class, limit, key: key.to_owned(), base, value }
    }
}

impl RecordChange {
    /// Returns whether the kind, the key and the value are within their limits.
    pub fn is_valid(&self) -> bool {
        (1..=RECORD_KIND_MAX).contains(&self.kind.len())
            && !self.kind.contains('\0')
            && self.key.len() <= RECORD_KEY_MAX
            && self.value.as_ref().is_none_or(|value| value.len() <= RECORD_VALUE_MAX)
    }
}

impl RecordAudit {
    /// Creates an audit record without a repository, a digest or a reason.
    pub fn new(kind: &str, subject: &str, action: &str) -> RecordAudit {
        let [kind, subject, action] = [kind, subject, action].map(str::to_owned);
        RecordAudit { kind, subject, action, ..RecordAudit::default() }
    }

    /// Sets the reason.
    pub fn with_reason(self, reason: impl Into<String>) -> RecordAudit {
        RecordAudit { reason: reason.into(), ..self }
    }
}
