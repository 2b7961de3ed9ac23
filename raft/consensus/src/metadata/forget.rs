//! Removes purged manifests from the remaining places where Raft stores them.
//!
//! These are the in-memory overlay, the checkpoint, exported snapshots, and the log with its in-memory
//! tail. Freed pages are not overwritten.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::cut::cut_log;
use super::{Metadata, Parts, repair_log};

/// How long the log is retained for slightly lagging members. Slower members receive a snapshot.
const FOLLOW: Duration = Duration::from_secs(1);
/// The timeout for one attempt. A leader does not compact entries that it is sending.
const PATIENCE: Duration = Duration::from_secs(20);
const LOOK: Duration = Duration::from_millis(50);

impl Metadata {
    /// Discards all history up to `index`, keeping only the resulting state. `index` must be applied locally.
    ///
    /// # Errors
    /// Returns the reason if some data may remain. The call can be retried.
    pub async fn forget_through(&self, index: u64) -> Result<(), String> {
        self.wait_applied_everywhere(index, FOLLOW).await;
        let forgotten = timeout(PATIENCE, self.0.forget_through(index)).await;
        forgotten
            .map_err(|_| "the log has not been compacted yet".to_owned())?
            .map_err(|error| error.to_string())
    }
}

impl Parts {
    async fn forget_through(&self, index: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        while self.raft.metrics().borrow_watched().snapshot.is_none_or(|saved| saved.index < index) {
            // This starts a checkpoint, unless an earlier trigger's checkpoint is still running.
            self.raft.trigger().snapshot().await?;
            sleep(LOOK).await;
        }
        let upto = self.machine.cut(index, false);
        let machine = self.machine.clone();
        spawn_blocking(move || machine.drop_exports_before(index)).await??;
        let dir = self.settings.dir.clone();
        spawn_blocking(move || repair_log::delete_corrupt_logs(&dir)).await??;
        cut_log(&self.raft, upto).await?;
        loop {
            let log = self.log.clone();
            if spawn_blocking(move || log.is_cut_through(index)).await?? {
                return Ok(());
            }
            sleep(LOOK).await;
        }
    }
}
