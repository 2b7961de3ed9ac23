//! The directory of state files, damaged or given a wrong file.

use openraft::storage::RaftStateMachine;
use tempfile::TempDir;

use super::*;
use crate::snapshot::SnapshotData;
use crate::types::SnapshotMeta;

/// A machine in `<dir>/state` that has applied five entries and closed its files.
async fn filled(dir: &Path) -> std::path::PathBuf {
    let mut log = open_log(dir);
    append(&mut log, [membership(0)]).await;
    append(&mut log, (1..=5).map(|index| entry(1, index, 10))).await;
    let state = dir.join("state");
    let mut machine = Machine::open(&state, log.flushed(), Planted::NONE, Default::default()).unwrap();
    apply(&mut machine, [membership(0)]).await;
    apply(&mut machine, (1..=5).map(|index| entry(1, index, 10))).await;
    assert!(machine.checkpoint().await.is_some());
    state
}

fn open(state: &Path) -> Result<Machine, crate::state_files::FilesError> {
    Machine::open(state, tokio::sync::watch::Sender::new(6).subscribe(), Planted::NONE, Default::default())
}

#[tokio::test]
async fn a_damaged_current_is_refused_and_deletes_nothing() {
    let dir = TempDir::new().unwrap();
    let state = filled(dir.path()).await;
    std::fs::write(state.join("state-7.redb"), b"").unwrap();
    std::fs::write(dir.path().join("evil.redb"), b"x").unwrap();
    let only = std::fs::read(state.join("state-0.redb")).unwrap();
    for wrong in ["", "state-3.redb", "state-7.redb", "../evil.redb", "state-00.redb", "state-.redb"] {
        std::fs::write(state.join("CURRENT"), wrong).unwrap();
        let Err(error) = open(&state) else { panic!("{wrong:?} was accepted") };
        assert!(error.to_string().contains("keep the data directory"), "{error}");
        assert_eq!(std::fs::read(state.join("state-0.redb")).unwrap(), only, "{wrong:?}");
        assert!(!state.join("state-3.redb").exists(), "made for {wrong:?}");
    }
    // A file that is no state is refused before the others are deleted.
    std::fs::write(state.join("state-7.redb"), b"no database").unwrap();
    std::fs::write(state.join("CURRENT"), "state-7.redb").unwrap();
    assert!(open(&state).is_err());
    std::fs::remove_file(state.join("CURRENT")).unwrap();
    assert!(open(&state).is_err(), "a lost CURRENT");
    std::fs::write(state.join("CURRENT"), "state-0.redb\n").unwrap();
    let mut machine = open(&state).unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 5)));
    assert!(!state.join("state-7.redb").exists(), "left over");
}

#[tokio::test]
async fn the_only_state_file_is_adopted_when_current_is_missing() {
    let dir = TempDir::new().unwrap();
    let state = filled(dir.path()).await;
    std::fs::remove_file(state.join("CURRENT")).unwrap();
    assert_eq!(open(&state).unwrap().applied_state().await.unwrap().0, Some(log_id(1, 5)));
}

#[tokio::test]
async fn a_received_state_that_stands_elsewhere_is_deleted_and_the_old_one_kept() {
    let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut source = open(&filled(other.path()).await).unwrap();
    let sent = source.get_current_snapshot().await.unwrap().unwrap();
    let SnapshotData::Rows(rows) = sent.snapshot else { panic!("rows") };
    let rows = rows.into_view().unwrap();
    let mut machine =
        Machine::open(dir.path(), open_log(other.path()).flushed(), Planted::NONE, Default::default())
            .unwrap();
    let receive = |machine: &Machine, name| {
        let path = machine.temp_path(name);
        trow_raft_state::Import::copy(&rows, &path).unwrap();
        path
    };
    let wrong = SnapshotMeta { last_log_id: Some(log_id(1, 9)), ..sent.meta.clone() };
    let file = SnapshotData::File(receive(&machine, "incoming"));
    machine.install_snapshot(&wrong, file).await.expect_err("it stands at 5");
    let files = || {
        let mut names: Vec<_> =
            std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(files(), ["CURRENT", "state-0.redb"]);
    assert_eq!(machine.applied_state().await.unwrap().0, None);

    // Files under construction outlive an installation.
    let (file, under_way) = (receive(&machine, "incoming"), receive(&machine, "export"));
    machine.install_snapshot(&sent.meta, SnapshotData::File(file)).await.unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 5)));
    assert!(under_way.exists(), "a file under construction was deleted");
    assert_eq!(files().len(), 3, "{:?}", files());
}

#[tokio::test]
async fn an_installed_snapshot_voids_what_readers_kept() {
    let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (name, digest) = ("r".parse().unwrap(), trow_raft_types::Digest::sha256(b"m"));
    let mut source = open(&filled(other.path()).await).unwrap();
    let sent = source.get_current_snapshot().await.unwrap().unwrap();
    let flushed = tokio::sync::watch::Sender::new(9).subscribe();
    let mut machine =
        Machine::open(&dir.path().join("state"), flushed, Planted::NONE, Default::default()).unwrap();
    apply(&mut machine, [membership(0), entry(1, 1, 10)]).await;
    let before = machine.view().stamp(&name, None, &digest).unwrap();
    assert!(before.is_valid());
    machine.install_snapshot(&sent.meta, sent.snapshot).await.unwrap();
    assert!(!before.is_valid());
    assert!(machine.view().stamp(&name, None, &digest).unwrap().is_valid());
}

#[tokio::test]
async fn a_flipped_bit_in_a_closed_log_never_causes_a_panic() {
    let dir = TempDir::new().unwrap();
    let mut log = open_log(dir.path());
    append(&mut log, [membership(0), entry(1, 1, 10)]).await;
    log.close();
    drop(log);
    let (path, reserve) = (dir.path().join("log.redb"), Reserve::open(&dir.path().join("reserve")).unwrap());
    let (intact, reserve, mut rejected) = (std::fs::read(&path).unwrap(), std::sync::Arc::new(reserve), 0);
    let used = intact.chunks(4096).enumerate().filter(|(_, page)| page.iter().any(|byte| *byte != 0));
    for at in used.flat_map(|(page, _)| (0..48).step_by(3).map(move |byte| page * 4096 + byte)) {
        let mut corrupt = intact.clone();
        corrupt[at] ^= 0x10;
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, corrupt).unwrap();
        match LogStore::open(&path, reserve.clone(), Planted::NONE) {
            Ok(log) => log.close(),
            Err(_) => rejected += 1,
        }
    }
    assert!(rejected > 0);
}
