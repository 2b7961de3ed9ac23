//! Upkeep of log and state on every node: checkpoints, cutting the log, its write-ahead file, and the disk reserve.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio::time::{Instant, MissedTickBehavior, interval};
use trow_raft_disk::reserve::Reserve;
use trow_raft_state::View;
use trow_raft_types::command::WAL_LEVEL;

use super::cut;
use crate::Raft;
use crate::log_store::LogStore;
use crate::machine::Machine;
use crate::types::TypeConfig;

/// A checkpoint is made when this many bytes of changes are in memory, or after this time. A larger limit
/// would write less in total, because changed rows that share a page of the file are written together.
const CHECKPOINT_BYTES: usize = 8 << 20;
const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);
/// While a member is being sent the state, the log may grow to twice its limit, or by this much if that is
/// more: the member finds there what follows the state.
const GRACE: u64 = 32 << 20;
const REFILL_EVERY: Duration = Duration::from_secs(30);

pub(super) struct Upkeep {
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) machine: Machine,
    pub(super) reserve: Arc<Reserve>,
    /// The log is cut when it has this many bytes.
    pub(super) log_limit: u64,
}

impl Upkeep {
    pub(super) async fn run(self) {
        let mut tick = interval(Duration::from_millis(500));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut saved, mut saved_at, mut refilled_at) = (0, Instant::now(), Instant::now());
        let mut uses_wal = false;
        loop {
            tick.tick().await;
            uses_wal = uses_wal || self.begin_wal().await;
            let applied = *self.machine.applied().borrow();
            let due = self.machine.unsaved() >= CHECKPOINT_BYTES || saved_at.elapsed() >= CHECKPOINT_EVERY;
            if due && applied != saved && self.machine.checkpoint().await.is_some() {
                (saved, saved_at) = (applied, Instant::now());
            }
            if self.log.bytes() >= self.log_limit && self.cut_log().await.is_err() {
                // Consensus has ended.
                return;
            }
            if refilled_at.elapsed() >= REFILL_EVERY {
                let reserve = self.reserve.clone();
                let _ = tokio::task::spawn_blocking(move || reserve.refill()).await;
                refilled_at = Instant::now();
            }
        }
    }

    /// Lets the log use its write-ahead file, once the state on disk has the level that earlier versions refuse.
    async fn begin_wal(&self) -> bool {
        let has_level = |view: View| view.level().is_ok_and(|level| level >= WAL_LEVEL);
        let may = has_level(self.machine.saved_view())
            || (has_level(self.machine.view()) && self.machine.checkpoint().await.is_some_and(has_level));
        if may {
            self.log.use_wal();
        }
        may
    }

    /// Cuts the log up to what the state on disk has, but keeps the newest entries for members that were away
    /// for a moment.
    async fn cut_log(&self) -> Result<(), Fatal<TypeConfig>> {
        let Some(keep_from) = self.log.newest_from() else { return Ok(()) };
        let saved = self.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
        if saved + 1 < keep_from {
            // "Building" a snapshot means a checkpoint here. What it saved is cut the next time.
            self.raft.trigger().snapshot().await?;
        }
        let may_wait = self.log.bytes() < self.log_limit.saturating_add(self.log_limit.max(GRACE));
        let upto = self.machine.cut(saved.min(keep_from.saturating_sub(1)), may_wait);
        if upto == 0 {
            return Ok(());
        }
        cut::cut_log(&self.raft, upto).await
    }
}
