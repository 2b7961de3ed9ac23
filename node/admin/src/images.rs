//! Management of pushed images: deletion, undelete, retention and garbage collection.

pub(super) mod delete;
pub mod gc;
pub(super) mod history;
pub(super) mod purge;
pub(super) mod retention;
mod target;
pub(super) mod undelete;
pub(super) mod users;

use trow_api_admin::types::gc::UntaggedUsage;
use trow_api_oci::registry::cached_count::CachedCount;
use trow_blobs::gc::{GcMetrics, Settings, untagged};
use trow_raft_consensus::Metadata;
use trow_raft_types::command::RECLAIM_LEVEL;

use super::error::AdminError;
use super::metadata::PROPAGATION_TIMEOUT;
pub(super) use delete::first_immutable_tag;
pub(super) use target::not_found;

/// The settings and counts that deletion, retention and garbage collection share. Cheap to clone.
#[derive(Clone)]
pub struct Images {
    metadata: Metadata,
    pub(super) settings: Settings,
    pub(super) metrics: GcMetrics,
    pub(super) untagged: CachedCount<UntaggedUsage>,
}

impl Images {
    /// Creates the handler with this node's settings.
    pub fn new(metadata: Metadata, settings: Settings, meter: GcMetrics) -> Images {
        Images { metadata, settings, metrics: meter, untagged: CachedCount::new(untagged::count) }
    }

    /// Returns this node's `gc.grace`.
    pub(super) fn grace(&self) -> std::time::Duration {
        self.settings.grace
    }

    /// Returns the data referenced by untagged manifests, or `None` while it is being counted.
    pub(super) async fn untagged(&self) -> Option<UntaggedUsage> {
        self.untagged.get(&self.metadata, PROPAGATION_TIMEOUT).await
    }

    /// Runs a change if the feature level allows it, and waits until every reachable node has applied it.
    pub(super) async fn change<T>(
        &self,
        change: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        self.metadata.check_level(RECLAIM_LEVEL)?;
        let response = change.await?;
        let applied = *self.metadata.applied().borrow();
        self.metadata.wait_applied_everywhere(applied, PROPAGATION_TIMEOUT).await;
        Ok(response)
    }

    /// Runs a change like [`change`](Self::change), unless `registry.delete` is off.
    pub(super) async fn deletion<T>(
        &self,
        delete: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        if !self.settings.deletion_enabled {
            return Err(AdminError::Conflict("deletion is disabled: registry.delete = false".to_owned()));
        }
        self.change(delete).await
    }
}
