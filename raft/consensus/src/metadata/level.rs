//! The feature level: a command is proposed only if every member can apply it.
//!
//! The controller raises the level, and each node's row says which one its program
//! supports.

use trow_raft_state::LevelRise;
use trow_raft_state::level_rise::Noted;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome, Planted, Variant};

use super::{Metadata, ProposeError};
use crate::machine::Machine;

/// Checks that what `level` introduced may be proposed now.
pub(super) fn check(machine: &Machine, planted: Planted, level: u32) -> Result<(), ProposeError> {
    // Every version has the first level, and the command that begins a cluster belongs to it.
    if level <= 1 {
        return Ok(());
    }
    let view = machine.view();
    let agreed = view.level().map_err(|error| ProposeError::Refused(error.to_string()))?.max(1);
    if level <= agreed || planted.is(Variant::H9AboveLevel) {
        return Ok(());
    }
    let rise = LevelRise::next(&view).ok().flatten().filter(|rise| rise.level >= level);
    Err(ProposeError::Level { needs: level, agreed, rise })
}

/// Takes back the note of when the level rises. A member does that before its row says that it supports a higher
/// level: if it ran the version before until now, and led, nobody else has done it. False if it has to be tried
/// again.
pub(super) async fn begin_delay_anew(metadata: &Metadata) -> bool {
    let Ok(noted) = Noted::read(&metadata.local()) else { return false };
    if noted.note.is_none() {
        return true;
    }
    let taken_back = metadata.propose(SYSTEM, noted.replace(None)).await;
    taken_back.is_ok_and(|applied| applied.outcome == Outcome::Done)
}

/// Proposes the command of the next level once in each term and level, and logs what came of it. Only for tests, see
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
