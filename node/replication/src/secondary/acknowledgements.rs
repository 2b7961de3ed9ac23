//! The primary's records of what its secondaries have seen.
//!
//! A primary that returns from volume snapshots has the same ID, and its log index soon exceeds the earlier one. Only
//! the loss of such a record then shows a secondary that the missing images were not deleted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trow_api_oci::records::{self, Record, UnknownFields, Update, UpdateError};
use trow_raft_state::{StateError, View};
use trow_raft_types::{ClusterId, RecordClass, RecordKind, RecordName};

use crate::Replication;
use crate::error::RequestError;

/// The key is the secondary's cluster ID.
#[derive(Serialize, Deserialize)]
struct Acknowledgement {
    /// The primary's log index at the time.
    index: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for Acknowledgement {
    // Every page lists them all.
    const KIND: RecordKind =
        RecordKind { name: RecordName::Secondary, class: RecordClass::ClusterLocal, limit: 1000 };
}

/// Returns the log index of each secondary's last acknowledgement.
pub(super) fn all(view: &View) -> Result<BTreeMap<String, u64>, StateError> {
    let mut all = BTreeMap::new();
    Acknowledgement::scan(view, |key, stored| all.extend([(key.to_owned(), stored.value.index)]))?;
    Ok(all)
}

impl Replication {
    /// Records that the secondary with this cluster ID has seen the current state.
    ///
    /// # Errors
    /// Fails without a quorum, or if the ID is invalid.
    pub async fn acknowledge(&self, actor: &str, secondary: &str) -> Result<(), RequestError> {
        let key = super::serve::parse::<ClusterId>(secondary)?.to_string();
        let plan = |view: &View| {
            let (base, unknown) = Acknowledgement::get(view, &key)?
                .map(|it| (it.revision, it.value.unknown))
                .unwrap_or_default();
            let changes = vec![Acknowledgement { index: view.applied()?, unknown }.put(&key, base)];
            Ok(Update { changes, audit: None, result: () })
        };
        records::update(&self.0.metadata, actor, plan).await.map(drop).map_err(|error| match error {
            UpdateError::Unconfirmed(error) => error.into(),
            UpdateError::Propose(error) => error.into(),
            UpdateError::State(error) => error.into(),
            UpdateError::Rejected(why) => RequestError::Conflict(why.to_string()),
        })
    }
}
