//! The copy of the credential history that goes into backups, because they have the manifests of cached images.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trow_api_oci::records::{self, Record, UnknownFields, Update, UpdateError};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{RECORDS_LEVEL, SYSTEM};
use trow_raft_types::limits::{RECORD_CHANGES_MAX, RECORD_KEY_MAX};
use trow_raft_types::{RecordClass, RecordKind, RecordName};

use super::{CredentialHistory, PATTERNS_MAX};

/// A registry or path that has had credentials. The key is its pattern.
#[derive(Default, Serialize, Deserialize)]
struct PrivateUpstream {
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for PrivateUpstream {
    const KIND: RecordKind = RecordKind {
        name: RecordName::PrivateUpstream,
        class: RecordClass::BackedUp,
        limit: PATTERNS_MAX as u64,
    };
}

pub(super) fn patterns(view: &View) -> Result<BTreeSet<String>, StateError> {
    let mut all = BTreeSet::new();
    PrivateUpstream::scan(view, |pattern, _| all.extend([pattern.to_owned()]))?;
    Ok(all)
}

impl CredentialHistory {
    /// Adds this node's history to the metadata.
    ///
    /// # Errors
    /// Fails if there is no quorum.
    pub async fn record(&self, metadata: &Metadata) -> Result<(), UpdateError> {
        let known = self.known().places;
        let plan = |view: &View| {
            let recorded = patterns(view)?;
            // A longer pattern matches no name. At the limit, everything counts as private.
            let new = known.difference(&recorded).filter(|pattern| pattern.len() <= RECORD_KEY_MAX);
            let new = new.take(RECORD_CHANGES_MAX.min(PATTERNS_MAX.saturating_sub(recorded.len())));
            let changes = new.map(|pattern| PrivateUpstream::default().put(pattern, 0)).collect();
            Ok::<_, UpdateError>(Update { changes, audit: None, result: () })
        };
        if known.is_empty() || metadata.check_level(RECORDS_LEVEL).is_err() {
            return Ok(());
        }
        while records::update(metadata, SYSTEM, plan).await?.1 > 0 {}
        Ok(())
    }
}
