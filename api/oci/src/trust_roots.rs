//! The trust roots for keyless signatures. A stored root takes precedence over the built-in one with its name.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use trow_api_policy::signature::sigstore::built_in;
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordClass, RecordKind, RecordName};

use crate::records::{Record, UnknownFields};

/// An imported or refreshed trust root. The key is its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredRoot {
    /// Its `trusted_root.json`.
    pub json: String,
    /// Whether an administrator imported it, which stops its refreshes.
    pub is_imported: bool,
    /// The time of the import or of the last successful refresh, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for StoredRoot {
    const KIND: RecordKind =
        RecordKind { name: RecordName::TrustRoot, class: RecordClass::BackedUp, limit: 8 };
}

/// Returns the `trusted_root.json` of the root with this name.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn find(view: &View, name: &str) -> Result<Option<Cow<'static, str>>, StateError> {
    let stored = StoredRoot::get(view, name)?.map(|stored| stored.value.json.into());
    Ok(stored.or_else(|| built_in(name).map(|root| root.json.into())))
}

/// Returns the message for a root that does not exist.
pub fn missing_root(name: &str) -> String {
    format!("trust root {name} does not exist: add it with `trow trust-root import`")
}
