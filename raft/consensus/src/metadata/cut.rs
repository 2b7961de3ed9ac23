//! Cuts the log a little at a time.
//!
//! Consensus does nothing else while entries are deleted, not even heartbeats. A full log has some 400,000 of them, which
//! took half a second on an idle node. On a busy one that may be long enough for an election.
//!
//! Always holds: nothing is cut beyond what the caller names. A step that is held up ends the steps, and the rest goes at
//! once.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio::time::{Instant, sleep};

use crate::Raft;
use crate::types::TypeConfig;

/// So many entries are deleted at once.
const STEP: u64 = 4096;
/// The pause between two looks at whether a step is done. Other work has its turn then.
const LOOK: Duration = Duration::from_millis(20);
/// A leader keeps entries that it is just sending. If a step waits so long for that, the rest is left to consensus.
const PATIENCE: Duration = Duration::from_secs(2);

/// Has the entries up to `upto` deleted. The last of them may still be there when this returns.
pub(super) async fn cut_log(raft: &Raft, upto: u64) -> Result<(), Fatal<TypeConfig>> {
    let purged = || raft.metrics().borrow_watched().purged.map_or(0, |id| id.index);
    let (mut step, mut asked_at) = (0, Instant::now());
    while purged() + STEP < upto && asked_at.elapsed() < PATIENCE {
        if purged() >= step {
            (step, asked_at) = (purged() + STEP, Instant::now());
            raft.trigger().purge_log(step).await?;
        }
        sleep(LOOK).await;
    }
    raft.trigger().purge_log(upto).await
}
