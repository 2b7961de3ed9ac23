//! Feature gating: a command is proposed only if every member can apply it.
//!
//! Each member's record states the highest level that it supports, and the controller raises the cluster's level.

use trow_raft_state::LevelRise;
use trow_raft_state::level_rise::StoredWindow;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome, Planted, Variant};

use super::{Metadata, ProposeError};
use crate::state_machine::Machine;

/// Checks that features introduced at `level` may be proposed.
pub(super) fn check(machine: &Machine, planted: Planted, level: u32) -> Result<(), ProposeError> {
    // Every version supports level 1, which includes the bootstrap command.
    if level <= 1 {
        return Ok(());
    }
    let view = machine.view();
    let active = view.level().map_err(|error| ProposeError::Rejected(error.to_string()))?.max(1);
    if level <= active || planted.is(Variant::H9AboveLevel) {
        return Ok(());
    }
    let rise = LevelRise::next(&view).ok().flatten().filter(|rise| rise.level >= level);
    Err(ProposeError::Level { needs: level, active, rise })
}

/// Clears the scheduled feature level increase. Returns `false` if the call must be retried.
///
/// A member calls this before it advertises a higher level. If it was the leader while it ran the previous
/// version, no other node has cleared the schedule.
pub(super) async fn restart_level_delay(metadata: &Metadata) -> bool {
    let Ok(noted) = StoredWindow::read(&metadata.local()) else { return false };
    if noted.window.is_none() {
        return true;
    }
    let taken_back = metadata.propose(SYSTEM, noted.replace(None)).await;
    taken_back.is_ok_and(|applied| applied.outcome == Outcome::Done)
}

/// Proposes the next level's command once per term and level, and logs the result. Used only in tests. See
/// [`max_level`](trow_raft_types::command::max_level).
pub(super) async fn probe(metadata: Metadata) {
    let mut tried = None;
    loop {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let leadership = metadata.leadership();
        let level = metadata.local().level().unwrap_or_default();
        let now = (leadership.term, level);
        if level == 0 || leadership.leader.is_none() || tried == Some(now) {
            continue;
        }
        tried = Some(now);
        match metadata.propose(SYSTEM, Command::Probe).await {
            Ok(applied) => tracing::info!(level, ?applied, "a command of the next level is in the log"),
            Err(error) => {
                tracing::info!(level, cause = %error, "a command of the next level is not proposed")
            }
        }
    }
}

#[cfg(test)]
mod tests;
