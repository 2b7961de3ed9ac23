//! Periodic storage maintenance on every node: checkpoints, log compaction, enabling the WAL and refilling
//! the disk reserve.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio::time::{Instant, MissedTickBehavior, interval};
use trow_raft_disk::reserve::Reserve;
use trow_raft_state::View;
use trow_raft_types::command::WAL_LEVEL;

use super::compaction;
use crate::Raft;
use crate::log_store::LogStore;
use crate::state_machine::Machine;
use crate::types::TypeConfig;

/// The size of in-memory changes that triggers a checkpoint before [`CHECKPOINT_INTERVAL`] has elapsed.
/// A larger limit would write less in total, because changed rows on the same page are written together.
const CHECKPOINT_BYTES: usize = 8 << 20;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// While a snapshot is being sent, the log may grow to twice its limit, or by this many bytes if that is
/// more. The receiver needs the entries that follow the snapshot.
const SNAPSHOT_HEADROOM: u64 = 32 << 20;
const REFILL_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Maintenance {
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) machine: Machine,
    pub(super) reserve: Arc<Reserve>,
    /// The log size in bytes that triggers compaction.
    pub(super) log_limit: u64,
}

impl Maintenance {
    pub(super) async fn run(self) {
        let mut tick = interval(Duration::from_millis(500));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut saved, mut saved_at, mut refilled_at) = (0, Instant::now(), Instant::now());
        let mut uses_wal = false;
        loop {
            tick.tick().await;
            uses_wal = uses_wal || self.try_enable_wal().await;
            let applied = *self.machine.applied().borrow();
            let due = self.machine.pending_bytes() >= CHECKPOINT_BYTES
                || saved_at.elapsed() >= CHECKPOINT_INTERVAL
                || self.has_unsaved_policy();
            if due && applied != saved && self.machine.checkpoint().await.is_some() {
                (saved, saved_at) = (applied, Instant::now());
            }
            if self.log.bytes() >= self.log_limit && self.compact_log().await.is_err() {
                // Raft has stopped.
                return;
            }
            if refilled_at.elapsed() >= REFILL_INTERVAL {
                let reserve = self.reserve.clone();
                let _ = tokio::task::spawn_blocking(move || reserve.refill()).await;
                refilled_at = Instant::now();
            }
        }
    }

    /// After a crash and without a quorum, a node knows that an image policy took effect only from its checkpoint.
    fn has_unsaved_policy(&self) -> bool {
        self.machine.view().policy_revision().ok() != self.machine.checkpoint_view().policy_revision().ok()
    }

    /// Enables the write-ahead log once the checkpoint has a feature level that older versions reject. Returns
    /// whether it was enabled.
    async fn try_enable_wal(&self) -> bool {
        let has_level = |view: View| view.level().is_ok_and(|level| level >= WAL_LEVEL);
        let may = has_level(self.machine.checkpoint_view())
            || (has_level(self.machine.view()) && self.machine.checkpoint().await.is_some_and(has_level));
        if may {
            self.log.use_wal();
        }
        may
    }

    /// Compacts the log up to the checkpoint, but retains the newest entries for members that were briefly
    /// unreachable.
    async fn compact_log(&self) -> Result<(), Fatal<TypeConfig>> {
        let Some(keep_from) = self.log.tail_start() else { return Ok(()) };
        let saved = self.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
        if saved + 1 < keep_from {
            // Building a snapshot writes a checkpoint. The next run compacts the entries that it covers.
            self.raft.trigger().snapshot().await?;
        }
        let may_wait =
            self.log.bytes() < self.log_limit.saturating_add(self.log_limit.max(SNAPSHOT_HEADROOM));
        let upto = self.machine.prepare_compaction(saved.min(keep_from.saturating_sub(1)), may_wait);
        if upto == 0 {
            return Ok(());
        }
        compaction::compact_log(&self.raft, upto).await
    }
}
