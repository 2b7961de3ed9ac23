//! Cutting the log up to the state on disk, with a crash at any step.

use openraft::storage::{RaftLogStorage, RaftStateMachine, StorageHelper};
use tempfile::TempDir;

use super::reopen::copy;
use super::*;
use crate::reconcile;
use crate::snapshot::SnapshotData;

/// Starts on what a crash left in the directories of log and state. Returns the last applied entry, and the
/// last of the log.
async fn starts(log: &Path, state: &Path) -> Result<(Option<LogId>, Option<LogId>), String> {
    let (left, state) = (TempDir::new().unwrap(), copy(state));
    std::fs::copy(log.join("log.redb"), left.path().join("log.redb")).unwrap();
    let mut log = open_log(left.path());
    let mut machine = Machine::open(state.path(), log.flushed(), Planted::NONE, Default::default()).unwrap();
    reconcile::purge_superseded_entries(&mut log, &mut machine).await.unwrap();
    let mut helper = StorageHelper::new(&mut log, &mut machine).with_id(1);
    helper.get_initial_state().await.map_err(|error| error.to_string())?;
    Ok((machine.applied_state().await.unwrap().0, log.get_log_state().await.unwrap().last_log_id))
}

#[tokio::test]
async fn a_crash_at_any_step_of_cutting_the_log_loses_nothing() {
    let (log_dir, state_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut log = open_log(log_dir.path());
    let mut machine =
        Machine::open(state_dir.path(), log.flushed(), Planted::NONE, Default::default()).unwrap();
    append(&mut log, [membership(0)]).await;
    append(&mut log, (1..=20).map(|index| entry(1, index, 10))).await;
    log.save_committed(Some(log_id(1, 20))).await.unwrap();
    append(&mut log, [entry(1, 21, 10)]).await;
    apply(&mut machine, [membership(0)]).await;
    apply(&mut machine, (1..=15).map(|index| entry(1, index, 10))).await;
    let (all, last) = (Some(log_id(1, 20)), Some(log_id(1, 21)));
    assert_eq!(starts(log_dir.path(), state_dir.path()).await, Ok((all, last)), "before the checkpoint");
    assert!(machine.checkpoint().await.is_some());
    apply(&mut machine, (16..=20).map(|index| entry(1, index, 10))).await;
    assert_eq!(starts(log_dir.path(), state_dir.path()).await, Ok((all, last)), "before the cut");
    log.purge(log_id(1, 15)).await.unwrap();
    assert_eq!(starts(log_dir.path(), state_dir.path()).await, Ok((all, last)), "after the cut");
}

/// Rule C5 of `docs/development/protocol.md`: a node is killed before its checkpoint, and again soon after its next
/// start. The log is cut up to what consensus takes for the snapshot.
async fn a_log_cut_soon_after_an_unclean_start(planted: Planted) -> Result<(), String> {
    let (log_dir, state_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut log = open_log(log_dir.path());
    let mut machine = Machine::open(state_dir.path(), log.flushed(), planted, Default::default()).unwrap();
    append(&mut log, [membership(0)]).await;
    append(&mut log, (1..=20).map(|index| entry(1, index, 10))).await;
    log.save_committed(Some(log_id(1, 20))).await.unwrap();
    append(&mut log, [entry(1, 21, 10)]).await;
    apply(&mut machine, [membership(0)]).await;
    apply(&mut machine, (1..=15).map(|index| entry(1, index, 10))).await;
    assert!(machine.checkpoint().await.is_some());

    let state = copy(state_dir.path());
    let mut machine = Machine::open(state.path(), log.flushed(), planted, Default::default()).unwrap();
    let mut helper = StorageHelper::new(&mut log, &mut machine).with_id(1);
    let begun = helper.get_initial_state().await.unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 20)), "it goes on from the log");
    if let Some(snapshot) = begun.snapshot_meta.last_log_id {
        log.purge(snapshot).await.unwrap();
    }
    match starts(log_dir.path(), state.path()).await? {
        (Some(applied), Some(last)) if (applied, last) == (log_id(1, 20), log_id(1, 21)) => Ok(()),
        found => Err(format!("{found:?} is left")),
    }
}

#[tokio::test]
async fn c5_a_log_is_cut_no_further_than_the_state_on_disk() {
    a_log_cut_soon_after_an_unclean_start(Planted::NONE).await.unwrap();
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn c5_a_snapshot_that_is_in_memory_alone_is_caught() {
    let unsaved = Planted::new(trow_raft_types::Variant::C5UnsavedSnapshot);
    a_log_cut_soon_after_an_unclean_start(unsaved).await.unwrap_err();
}

#[tokio::test]
async fn a_tail_that_an_installed_state_replaced_is_dropped_whole() {
    let (log_dir, state_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut log = open_log(log_dir.path());
    append(&mut log, [membership(0)]).await;
    append(&mut log, (1..=10).map(|index| entry(1, index, 10))).await;
    append(&mut log, (11..=14).map(|index| entry(3, index, 10))).await;
    let mut machine =
        Machine::open(state_dir.path(), log.flushed(), Planted::NONE, Default::default()).unwrap();
    apply(&mut machine, [membership(0)]).await;
    apply(&mut machine, (1..=10).map(|index| entry(1, index, 10))).await;
    apply(&mut machine, (11..=12).map(|index| entry(2, index, 10))).await;
    assert!(machine.checkpoint().await.is_some());
    let ends = Some(log_id(2, 12));
    assert_eq!(starts(log_dir.path(), state_dir.path()).await, Ok((ends, ends)));
}

#[tokio::test]
async fn a_crash_between_an_install_and_the_cut_of_a_log_of_a_later_term_is_started_from() {
    let (leader, log_dir, state_dir) =
        (TempDir::new().unwrap(), TempDir::new().unwrap(), TempDir::new().unwrap());
    // Only this node got entry 11 from the leader of term 3.
    let mut log = open_log(log_dir.path());
    append(&mut log, [membership(0)]).await;
    append(&mut log, (1..=10).map(|index| entry(1, index, 10))).await;
    append(&mut log, [entry(3, 11, 10)]).await;
    let mut machine =
        Machine::open(state_dir.path(), log.flushed(), Planted::NONE, Default::default()).unwrap();
    // The others followed the leader of term 2, and their state ends with one of its entries.
    let flushed = tokio::sync::watch::Sender::new(u64::MAX).subscribe();
    let mut theirs = Machine::open(leader.path(), flushed, Planted::NONE, Default::default()).unwrap();
    apply(&mut theirs, [membership(0)]).await;
    apply(&mut theirs, (1..=10).map(|index| entry(1, index, 10))).await;
    for last in [11, 12] {
        apply(&mut theirs, [entry(2, last, 10)]).await;
        assert!(theirs.checkpoint().await.is_some());
        let sent = theirs.get_current_snapshot().await.unwrap().unwrap();
        let SnapshotData::Rows(rows) = sent.snapshot else { panic!("rows") };
        let file = machine.temp_path("incoming");
        trow_raft_state::Import::copy(&rows.into_view().unwrap(), &file).unwrap();
        machine.install_snapshot(&sent.meta, SnapshotData::File(file)).await.unwrap();
        let ends = Some(log_id(2, last));
        assert_eq!(starts(log_dir.path(), state_dir.path()).await, Ok((ends, ends)), "at entry {last}");
    }
}
