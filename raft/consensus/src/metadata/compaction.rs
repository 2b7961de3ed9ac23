//! Incremental log compaction.
//!
//! Raft does nothing else while it deletes entries, not even send heartbeats. Deleting a full log of about
//! 400,000 entries takes half a second on an idle node. On a busy node, it could trigger an election.
//!
//! Compaction never passes the requested index. If a step stalls, the remaining entries are deleted in one
//! operation.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio::time::{Instant, sleep};

use crate::Raft;
use crate::types::TypeConfig;

/// The number of entries deleted per step.
const STEP: u64 = 4096;
/// The interval between checks for a step's completion, during which Raft does other work.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a step may stall before the rest is left to Raft. A leader retains entries that it is sending.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Compacts the log up to `upto`. The last entries may not be deleted yet when this returns.
pub(super) async fn compact_log(raft: &Raft, upto: u64) -> Result<(), Fatal<TypeConfig>> {
    let purged = || raft.metrics().borrow_watched().purged.map_or(0, |id| id.index);
    let (mut step, mut asked_at) = (0, Instant::now());
    while purged() + STEP < upto && asked_at.elapsed() < STEP_TIMEOUT {
        if purged() >= step {
            (step, asked_at) = (purged() + STEP, Instant::now());
            raft.trigger().purge_log(step).await?;
        }
        sleep(POLL_INTERVAL).await;
    }
    raft.trigger().purge_log(upto).await
}
