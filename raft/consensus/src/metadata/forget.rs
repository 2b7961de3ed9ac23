//! Drops what a purge has removed from the state from all other places where consensus keeps manifests.
//!
//! These are the changes in memory that wait for a checkpoint, the state on disk, its exports for other members, and the
//! log with its tail in memory. Pages that become free are not overwritten.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::cut::cut_log;
use super::{Metadata, Parts, repair_log};

/// How long the log is kept for members that are a moment behind. Those that need it later are sent the state.
const FOLLOW: Duration = Duration::from_secs(1);
/// How long one attempt takes at most. A leader does not cut entries that it is just sending.
const PATIENCE: Duration = Duration::from_secs(20);
const LOOK: Duration = Duration::from_millis(50);

impl Metadata {
    /// Keeps nothing of the entries up to `index`, which is applied here, but the state that they led to.
    ///
    /// # Errors
    /// Why something of them may be left. It can be tried again.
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
            // This makes a checkpoint, unless one that it asked for is under way.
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
