//! Deletes the copies that are no longer needed.
//!
//! These are copies of blobs that garbage collection has deleted, and of blobs that this node now stores. The
//! pull-through cache's eviction handles copies of upstream blobs without a manifest, and a purge deletes copies
//! immediately.

use std::time::Duration;

use trow_raft_state::StateError;
use trow_raft_types::Digest;

use super::ReadCache;
use crate::store::blocking;

/// This many copies are checked per interval, so that a full cache is swept in under two minutes.
const BATCH: usize = 512;
const INTERVAL: Duration = Duration::from_secs(2);

impl ReadCache {
    /// Limits the cache to `percent` of the disk, and sweeps it continuously. Never returns.
    pub async fn run(self, percent: u8) {
        let mut unchecked = Vec::new();
        loop {
            // The volume may be expanded while the node runs.
            self.inner.store.copies().set_capacity(self.inner.store.disk().total / 100 * u64::from(percent));
            tokio::time::sleep(INTERVAL).await;
            if unchecked.is_empty() {
                unchecked = self.inner.store.copies().all();
            }
            let (cache, batch) = (self.clone(), unchecked.split_off(unchecked.len().saturating_sub(BATCH)));
            if !batch.is_empty()
                && let Err(error) = blocking(move || cache.sweep(&batch)).await
            {
                tracing::debug!(cause = %error, "failed to sweep the read cache, will retry");
            }
        }
    }

    /// Deletes the unneeded copies among `digests`. Pulls in progress are not interrupted. Blocks.
    pub(crate) fn sweep(&self, digests: &[Digest]) -> Result<(), StateError> {
        let store = &self.inner.store;
        for digest in digests {
            let is_pushed = store.copies().origin(digest).is_none();
            let is_unneeded = match is_pushed {
                true => self.inner.state.view()?.blob(digest)?.is_none() || store.size_of(digest).is_some(),
                // A file of another origin may not be served under the same names.
                false => store.cached().origin(digest) == store.copies().origin(digest),
            };
            if is_unneeded && !store.unreadable().contains(digest) {
                store.copies().remove_unused(digest);
            }
        }
        Ok(())
    }
}
