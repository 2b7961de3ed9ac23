//! The record with which a user in `auth.htpasswd` ends their logins.
//!
//! A token has the record's revision when it was issued, and is invalid once the record has changed.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordChange, RecordClass, RecordKind, RecordName};

use super::sso_user::user_id;
use crate::records::{Record, UnknownFields};

/// The key is the [`user_id`] of the user's name. Backups omit it, because a restore ends all logins.
#[derive(Default, Serialize, Deserialize)]
struct LoginsEnded {
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for LoginsEnded {
    const KIND: RecordKind =
        RecordKind { name: RecordName::LoginsEnded, class: RecordClass::ClusterLocal, limit: 100_000 };
}

/// Returns the change that ends a user's logins.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn end(view: &View, name: &str) -> Result<RecordChange, StateError> {
    let id = user_id(name);
    let stored = LoginsEnded::get(view, &id)?.unwrap_or_default();
    Ok(stored.value.put(&id, stored.revision))
}

/// Returns the log index at which the user last ended their logins, if ever.
pub(super) fn ended_at(view: &View, name: &str) -> Result<Option<NonZeroU64>, StateError> {
    Ok(view.record(LoginsEnded::KIND, &user_id(name))?.and_then(|row| NonZeroU64::new(row.revision)))
}
