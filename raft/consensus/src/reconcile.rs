//! Reconciles the log and the metadata store at startup, since the process may have crashed between
//! writing one and the other.
//!
//! Raft requires that there is no gap between them, and that the log has no entries superseded by a snapshot.

use std::io;

use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftStateMachine};

use crate::log_store::LogStore;
use crate::state_machine::Machine;
use crate::types::LogId;

/// A range of entries that is in neither the metadata store nor the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    /// The index of the last entry in the metadata store.
    pub last_applied: u64,
    /// The index of the last compacted entry.
    pub last_purged: u64,
}

/// Returns the gap between the metadata store and the log, if any. Older versions could compact the log
/// beyond the durable checkpoint, and left a gap if they were killed soon afterwards.
pub(crate) async fn find_gap(log: &mut LogStore, machine: &mut Machine) -> io::Result<Option<Gap>> {
    let state = machine.applied_state().await?.0.map_or(0, |id| id.index);
    let cut = log.get_log_state().await?.last_purged_log_id.map_or(0, |id: LogId| id.index);
    Ok((cut > state).then_some(Gap { last_applied: state, last_purged: cut }))
}

/// Deletes the entries superseded by an installed snapshot. They remain in the log if the process crashed
/// right after the installation.
///
/// Raft itself would delete entries before the snapshot's last one. But a leader without followers may have
/// left entries from a later term. Raft treats those as corruption, and the node would never start again.
pub(crate) async fn purge_superseded_entries(log: &mut LogStore, machine: &mut Machine) -> io::Result<()> {
    let Some(applied) = machine.applied_state().await?.0 else { return Ok(()) };
    let Some(last) = log.get_log_state().await?.last_log_id else { return Ok(()) };
    if last.index <= applied.index {
        return if last == applied { Ok(()) } else { log.purge(applied).await };
    }
    let there = log.try_get_log_entries(applied.index..=applied.index).await?;
    if there.first().is_some_and(|entry| entry.log_id != applied) {
        // The entry conflicts with the snapshot, so no later entry was committed.
        log.truncate_after(Some(applied)).await?;
        return log.purge(applied).await;
    }
    Ok(())
}
