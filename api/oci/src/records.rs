//! Typed access to [generic records](trow_raft_types::record), whose values are JSON objects.
//!
//! A record type must default its missing fields and keep its unknown ones, because nodes of several versions
//! read and write it.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use trow_raft_consensus::{Metadata, ProposeError, Unconfirmed};
use trow_raft_state::{RecordRow, StateError, View};
use trow_raft_types::{
    Command, Outcome, RecordAudit, RecordChange, RecordKind, RecordName, Rejection, Sharing,
};

/// How long an update waits for a quorum to confirm its read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How often an update is attempted while other writers change the same records.
const ATTEMPTS_MAX: usize = 16;

/// The fields of a record that a later version has added.
pub type UnknownFields = serde_json::Map<String, serde_json::Value>;

/// A record with its revision. The default stands for a record that does not exist.
#[derive(Clone, Debug, Default)]
pub struct Stored<T> {
    /// The log index of its last change.
    pub revision: u64,
    /// The value.
    pub value: T,
}

/// The value of one kind of record.
pub trait Record: Serialize + DeserializeOwned {
    /// The kind.
    const KIND: RecordKind;

    /// Returns the record with this key.
    ///
    /// # Errors
    /// Fails if the metadata store or the value cannot be read.
    fn get(view: &View, key: &str) -> Result<Option<Stored<Self>>, StateError> {
        view.record(Self::KIND, key)?.map(|row| parse(&row)).transpose()
    }

    /// Calls `visit` with each record and its key, in key order. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store or a value cannot be read.
    fn scan(view: &View, visit: impl FnMut(&str, Stored<Self>)) -> Result<(), StateError> {
        Self::scan_prefix(view, "", visit)
    }

    /// Like [`Record::scan`], for the keys that start with `prefix`.
    ///
    /// # Errors
    /// Fails if the metadata store or a value cannot be read.
    fn scan_prefix(
        view: &View,
        prefix: &str,
        mut visit: impl FnMut(&str, Stored<Self>),
    ) -> Result<(), StateError> {
        view.scan_records(Self::KIND, prefix, &mut |key, row| parse(&row).map(|stored| visit(key, stored)))
    }

    /// Returns the change that stores this value in place of revision `base`.
    fn put(&self, key: &str, base: u64) -> RecordChange {
        Self::KIND.change(
            key,
            base,
            Some(serde_json::to_vec(self).expect("records serialize to JSON").into()),
        )
    }

    /// Returns the change that removes the record with this key, whether or not `view` has it.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    fn remove(view: &View, key: &str) -> Result<RecordChange, StateError> {
        Ok(Self::KIND.change(key, view.record(Self::KIND, key)?.map_or(0, |row| row.revision), None))
    }
}

fn parse<T: Record>(row: &RecordRow) -> Result<Stored<T>, StateError> {
    let value =
        serde_json::from_slice(&row.value).map_err(|_| StateError::Row { table: T::KIND.name.as_str() })?;
    Ok(Stored { revision: row.revision, value })
}

/// The changes of one [`update`].
pub struct Update<T> {
    /// The changes. If there are none, nothing is proposed.
    pub changes: Vec<RecordChange>,
    /// Their audit record.
    pub audit: Option<RecordAudit>,
    /// The result for the caller.
    pub result: T,
}

/// The reason that an [`update`] was not committed.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// No quorum confirmed the read.
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    /// The proposal failed. It may still take effect.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The command was rejected.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The metadata store cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}

/// Commits the changes that `plan` derives from the current metadata, and repeats that if a record has changed in
/// the meantime. Returns the plan's result and the log index of the change, or 0 if there was none.
///
/// # Errors
/// Returns the error of `plan`, or the reason why its changes were not committed. A secondary rejects changes to the
/// kinds that it copies from its primary.
pub async fn update<T, E: From<UpdateError>>(
    metadata: &Metadata,
    actor: &str,
    mut plan: impl FnMut(&View) -> Result<Update<T>, E>,
) -> Result<(T, u64), E> {
    for _ in 0..ATTEMPTS_MAX {
        let view = metadata.read(READ_TIMEOUT).await.map_err(UpdateError::from)?;
        let Update { changes, audit, result } = plan(&view)?;
        if changes.is_empty() {
            return Ok((result, 0));
        }
        // What a site declares is its own, and changes together with the record of its source.
        if changes.iter().any(is_copied_from_primary)
            && changes.iter().all(|change| change.kind != RecordName::Owner.as_str())
            && let Some(rejection) = view.secondary_rejection().map_err(UpdateError::from)?
        {
            return Err(UpdateError::from(rejection).into());
        }
        drop(view);
        let applied = metadata
            .propose(actor, Command::ChangeRecords { changes, audit })
            .await
            .map_err(UpdateError::from)?;
        match applied.outcome {
            Outcome::Done => return Ok((result, applied.index)),
            Outcome::Rejected(Rejection::RevisionDiffers { .. }) => {}
            Outcome::Rejected(other) => return Err(UpdateError::from(other).into()),
        }
    }
    Err(UpdateError::from(Rejection::StaleBase).into())
}

fn is_copied_from_primary(change: &RecordChange) -> bool {
    RecordName::parse(&change.kind).is_some_and(|name| name.sharing() == Sharing::Copied)
}
