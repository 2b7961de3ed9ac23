//! Records that the leader has registered the mutating webhook, so that every node knows that Pods get pinned.

use serde::{Deserialize, Serialize};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{RECORDS_LEVEL, SYSTEM};
use trow_raft_types::{RecordClass, RecordKind, RecordName};

use crate::records::{self, Record, Update, UpdateError};

/// Exists while the webhook is registered. The key is empty.
#[derive(Serialize, Deserialize)]
struct Registered {}

impl Record for Registered {
    const KIND: RecordKind =
        RecordKind { name: RecordName::MutatingWebhook, class: RecordClass::ClusterLocal, limit: 1 };
}

/// Returns whether the leader has registered the webhook, and has not cleared it since.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn is_registered(view: &View) -> Result<bool, StateError> {
    Ok(Registered::get(view, "")?.is_some())
}

/// Stores whether the webhook is registered, unless that is already stored.
///
/// # Errors
/// Fails if there is no quorum.
pub async fn record(metadata: &Metadata, registered: bool) -> Result<(), UpdateError> {
    let plan = |view: &View| {
        let change = match (is_registered(view)?, registered) {
            (false, true) => Some(Registered {}.put("", 0)),
            (true, false) => Some(Registered::remove(view, "")?),
            _ => None,
        };
        Ok::<_, UpdateError>(Update { changes: Vec::from_iter(change), audit: None, result: () })
    };
    if metadata.check_level(RECORDS_LEVEL).is_ok() && !plan(&metadata.local())?.changes.is_empty() {
        records::update(metadata, SYSTEM, plan).await?;
    }
    Ok(())
}
