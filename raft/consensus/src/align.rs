//! Makes log and state fit together at the start, since the process may have ended between a write to one and
//! to the other.
//!
//! Consensus needs that no entry is missing between the two, and that the log has no entries that the state
//! replaced.

use std::io;

use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftStateMachine};

use super::log_store::LogStore;
use super::machine::Machine;
use super::types::LogId;

/// Entries that neither the state nor the log has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    /// The last entry of the state.
    pub state: u64,
    /// The last one that was cut off the log.
    pub cut: u64,
}

/// The entries that are missing between state and log. Earlier versions could cut the log up to a state that
/// was not on disk yet, and left such a gap when they were killed soon after.
pub(crate) async fn gap(log: &mut LogStore, machine: &mut Machine) -> io::Result<Option<Gap>> {
    let state = machine.applied_state().await?.0.map_or(0, |id| id.index);
    let cut = log.get_log_state().await?.last_purged_log_id.map_or(0, |id: LogId| id.index);
    Ok((cut > state).then_some(Gap { state, cut }))
}

/// Drops the entries that an installed state replaced. They are still in the log if the process ended right
/// after the state was installed.
///
/// Consensus would drop entries before the state's last one itself. But a leader that nobody followed may
/// have left entries of a later term, which consensus takes for damage: the node would never start again.
pub(crate) async fn drop_what_was_replaced(log: &mut LogStore, machine: &mut Machine) -> io::Result<()> {
    let Some(applied) = machine.applied_state().await?.0 else { return Ok(()) };
    let Some(last) = log.get_log_state().await?.last_log_id else { return Ok(()) };
    if last.index <= applied.index {
        return if last == applied { Ok(()) } else { log.purge(applied).await };
    }
    let there = log.try_get_log_entries(applied.index..=applied.index).await?;
    if there.first().is_some_and(|entry| entry.log_id != applied) {
        // So nothing after it was committed.
        log.truncate_after(Some(applied)).await?;
        return log.purge(applied).await;
    }
    Ok(())
}
