//! Members share one export of the state, and its file is deleted afterwards.

use std::sync::Arc;
use std::time::Duration;

use openraft::storage::RaftStateMachine;
use tempfile::TempDir;

use super::*;
use crate::export::Export;
use crate::snapshot::SnapshotData;

async fn filled(dir: &Path) -> Machine {
    let flushed = tokio::sync::watch::Sender::new(u64::MAX).subscribe();
    let mut machine = Machine::open(dir, flushed, Planted::NONE, Default::default()).unwrap();
    apply(&mut machine, [membership(0)]).await;
    apply(&mut machine, (1..=5).map(|index| entry(1, index, 10))).await;
    assert!(machine.checkpoint().await.is_some());
    machine
}

async fn next(machine: &mut Machine) -> Arc<Export> {
    let sent = machine.get_current_snapshot().await.unwrap().unwrap();
    let SnapshotData::Rows(export) = sent.snapshot else { panic!("rows") };
    assert_eq!(export.meta, sent.meta, "whoever has it is taken to stand there");
    export
}

fn exported(dir: &Path) -> usize {
    let names = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("export-")).count()
}

#[tokio::test]
async fn newcomers_share_one_export_for_as_long_as_any_of_them_needs_it() {
    let dir = TempDir::new().unwrap();
    let mut machine = filled(dir.path()).await;
    let (one, other) = (next(&mut machine).await, next(&mut machine).await);
    assert_eq!(exported(dir.path()), 0, "nobody took any rows yet");
    let (first, second) = tokio::join!(one.written(), other.written());
    assert_eq!(first.unwrap(), second.unwrap());
    drop(one);
    // The state has changed. A member that comes a little later gets the rest from the log.
    apply(&mut machine, [entry(1, 6, 10)]).await;
    assert!(machine.checkpoint().await.is_some());
    let third = next(&mut machine).await;
    assert_eq!((third.index(), exported(dir.path())), (5, 1));
    drop((other, third));
    assert_eq!(exported(dir.path()), 0, "the file stays");
    assert_eq!(next(&mut machine).await.index(), 6);
}

#[tokio::test]
async fn exports_from_before_a_purge_go_although_members_still_hold_them() {
    let dir = TempDir::new().unwrap();
    let (mut machine, mut exports) = (filled(dir.path()).await, Vec::new());
    for index in 6..=8 {
        apply(&mut machine, [entry(1, index, 10)]).await;
        assert!(machine.checkpoint().await.is_some());
        machine.prepare_compaction(index, false);
        let export = next(&mut machine).await;
        exports.push((export.written().await.unwrap(), export));
    }
    assert_eq!(exported(dir.path()), 3);
    let (parts, mut taken) = tokio::sync::mpsc::channel(1);
    let (rows, oldest) = &exports[0];
    let (sent, ()) =
        tokio::join!(oldest.send((rows, None, Vec::new()), (&parts, drop), Duration::from_secs(60)), async {
            taken.recv().await;
            machine.drop_exports_before(8).unwrap();
        });
    assert!(sent.unwrap_err().to_string().contains("purged"), "a transfer goes on");
    assert_eq!(exported(dir.path()), 1);
}

#[tokio::test]
async fn an_export_that_the_log_does_not_reach_back_to_is_given_to_nobody() {
    let dir = TempDir::new().unwrap();
    let mut machine = filled(dir.path()).await;
    let old = next(&mut machine).await;
    old.written().await.unwrap();
    apply(&mut machine, (6..=9).map(|index| entry(1, index, 10))).await;
    assert!(machine.checkpoint().await.is_some());
    assert_eq!(machine.prepare_compaction(7, true), 5, "who has it needs the rest");
    assert_eq!(next(&mut machine).await.index(), 5, "the log begins right after it");
    assert_eq!(machine.prepare_compaction(7, false), 7);
    assert_eq!(next(&mut machine).await.index(), 9);
}

#[tokio::test]
async fn a_file_that_is_only_kept_for_others_holds_no_log() {
    let dir = TempDir::new().unwrap();
    let mut machine = filled(dir.path()).await;
    let sent = next(&mut machine).await;
    sent.written().await.unwrap();
    apply(&mut machine, (6..=9).map(|index| entry(1, index, 10))).await;
    assert!(machine.checkpoint().await.is_some());
    sent.linger(Duration::from_millis(500));
    assert_eq!(machine.prepare_compaction(7, true), 5, "its receiver asks for what follows");
    for _ in 0..500 {
        if machine.prepare_compaction(7, true) == 7 {
            assert_eq!(exported(dir.path()), 1, "the file is there for others");
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it holds the log for as long as the file is there");
}

#[tokio::test]
async fn an_export_that_failed_is_made_again() {
    let dir = TempDir::new().unwrap();
    let mut machine = filled(dir.path()).await;
    let failing = next(&mut machine).await;
    // There already is a file at its path.
    let taken = machine.temp_path("export");
    let number: u64 = {
        let name = taken.file_stem().unwrap().to_string_lossy().into_owned();
        name.strip_prefix("export-").unwrap().parse().unwrap()
    };
    std::fs::write(taken.with_file_name(format!("export-{}.tmp", number - 1)), b"x").unwrap();
    failing.written().await.unwrap_err();
    let again = next(&mut machine).await;
    assert!(!Arc::ptr_eq(&failing, &again));
    again.written().await.unwrap();
}
