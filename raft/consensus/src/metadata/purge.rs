//! Removes purged manifests from the remaining places where Raft stores them.
//!
//! These are the in-memory overlay, the checkpoint, exported snapshots, and the log with its in-memory
//! tail. Freed pages are not overwritten.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::compaction::compact_log;
use super::{Components, Metadata, repair_log};

/// How long the log is retained for slightly lagging members. Slower members receive a snapshot.
const FOLLOWER_GRACE: Duration = Duration::from_secs(1);
/// The timeout for one attempt. A leader does not compact entries that it is sending.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Metadata {
    /// Discards all history up to `index`, keeping only the resulting state. `index` must be applied locally.
    ///
    /// # Errors
    /// Returns the reason if some data may remain. The call can be retried.
    pub async fn purge_history_through(&self, index: u64) -> Result<(), String> {
        self.wait_applied_everywhere(index, FOLLOWER_GRACE).await;
        let forgotten = timeout(ATTEMPT_TIMEOUT, self.0.purge_history_through(index)).await;
        forgotten
            .map_err(|_| "the log has not been compacted yet".to_owned())?
            .map_err(|error| error.to_string())
    }
}

impl Components {
    async fn purge_history_through(
        &self,
        index: u64,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        while self.raft.metrics().borrow_watched().snapshot.is_none_or(|saved| saved.index < index) {
            // This starts a checkpoint, unless an earlier trigger's checkpoint is still running.
            self.raft.trigger().snapshot().await?;
            sleep(POLL_INTERVAL).await;
        }
        let upto = self.machine.prepare_compaction(index, false);
        let machine = self.machine.clone();
        spawn_blocking(move || machine.drop_exports_before(index)).await??;
        let dir = self.settings.dir.clone();
        spawn_blocking(move || repair_log::delete_corrupt_logs(&dir)).await??;
        compact_log(&self.raft, upto).await?;
        loop {
            let log = self.log.clone();
            if spawn_blocking(move || log.is_purged_through(index)).await?? {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
