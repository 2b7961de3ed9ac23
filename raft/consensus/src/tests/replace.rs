//! A wrong state is replaced by another member's, and stands at the same entry afterwards.

use std::path::PathBuf;

use tempfile::TempDir;
use trow_raft_state::Import;
use trow_raft_state::check::{find_corruption, stored_hash};

use super::*;

fn entries(last: u64) -> impl Iterator<Item = Entry> {
    [membership(0)].into_iter().chain((1..=last).map(|index| entry(1, index, 1)))
}

/// A member that applied another entry 20 than its log has, one that applied the right one, and the state that the
/// second one had at entry 10.
async fn members(dir: &Path, log: &LogStore) -> (Machine, Machine, PathBuf) {
    let open =
        |name| Machine::open(&dir.join(name), log.flushed(), Planted::NONE, Default::default()).unwrap();
    let (mut wrong, mut right) = (open("wrong"), open("right"));
    apply(&mut wrong, entries(19).chain([Entry::new_blank(log_id(1, 20))])).await;
    apply(&mut right, entries(10)).await;
    let file = wrong.temp_path("incoming");
    Import::copy(&right.view(), &file).unwrap();
    apply(&mut right, entries(20).skip(11)).await;
    assert_ne!(wrong.hashes(20), right.hashes(20));
    (wrong, right, file)
}

#[tokio::test]
async fn an_older_state_gets_every_applied_entry_and_no_other_before_it_takes_over() {
    let dir = TempDir::new().unwrap();
    let mut log = open_log(dir.path());
    append(&mut log, entries(25)).await;
    let (wrong, right, file) = members(dir.path(), &log).await;
    wrong.replace(&file, &log, 0).await.unwrap();
    assert_eq!((wrong.hashes(0), wrong.install_count()), (right.hashes(20), 1));
    drop(wrong);
    let reopened =
        Machine::open(&dir.path().join("wrong"), log.flushed(), Planted::NONE, Default::default()).unwrap();
    assert_eq!(reopened.hashes(0), right.hashes(20));
    assert_eq!(find_corruption(&reopened.view(), &mut drop).unwrap(), None);
}

#[tokio::test]
async fn nothing_is_replaced_if_the_log_lacks_an_entry_or_the_state_is_another_by_now() {
    for (first_in_log, installs, why) in [(12, 0, "entry 11 has been compacted"), (0, 1, "sent a snapshot")] {
        let dir = TempDir::new().unwrap();
        let mut log = open_log(dir.path());
        append(&mut log, entries(20).skip(first_in_log)).await;
        let (wrong, _, file) = members(dir.path(), &log).await;
        let before = stored_hash(&wrong.view()).unwrap();
        let error = wrong.replace(&file, &log, installs).await.unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
        assert_eq!(stored_hash(&wrong.view()).unwrap(), before);
    }
}

#[tokio::test]
async fn members_have_an_index_in_common_whatever_their_batches() {
    let dir = TempDir::new().unwrap();
    let log = open_log(dir.path());
    let mut hashes = Vec::new();
    for (name, first) in [("a", 100), ("b", 300)] {
        let mut machine =
            Machine::open(&dir.path().join(name), log.flushed(), Planted::NONE, Default::default()).unwrap();
        apply(&mut machine, entries(first)).await;
        apply(&mut machine, entries(first + 450).skip(first as usize + 1)).await;
        hashes.push(machine.hashes(0)[&512]);
    }
    assert_eq!(hashes[0], hashes[1]);
}
