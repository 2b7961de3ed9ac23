//! A full comparison of the files with the metadata, for tests. The incremental counts must match it.

use std::collections::HashSet;

use trow_raft_state::StateError;
use trow_raft_types::{Digest, PartitionId};

use crate::ClusterState;
use crate::store::{Store, StoreError};

/// The result of an audit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// Blobs that this node owns and does not have.
    pub missing: u64,
    /// Blobs that this node has and does not own.
    pub surplus: u64,
}

/// The comparison failed.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The metadata store cannot be read.
    #[error("read the metadata store")]
    State(#[from] StateError),
    /// The files cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Audits one store.
#[derive(Clone)]
pub struct Auditor {
    store: Store,
    state: ClusterState,
}

impl Auditor {
    /// Creates an auditor for this node's store.
    pub fn new(store: Store, state: ClusterState) -> Auditor {
        Auditor { store, state }
    }

    /// Compares all files with the metadata. Blocks.
    ///
    /// # Errors
    /// The metadata store or the files cannot be read.
    pub fn audit(&self) -> Result<Audit, AuditError> {
        let (view, mut audit) = (self.state.view()?, Audit::default());
        let mut files: HashSet<Digest> = HashSet::new();
        for bucket in 0..=u8::MAX {
            files.extend(self.store.list(bucket)?);
        }
        for id in PartitionId::all() {
            let owned = view.partition(id)?.owned_by(self.state.me);
            for (digest, row) in view.blobs_in(id, None, usize::MAX)? {
                let here = files.contains(&digest);
                audit.missing += u64::from(owned && !here && !row.lost);
                audit.surplus += u64::from(!owned && here);
            }
        }
        Ok(audit)
    }
}
