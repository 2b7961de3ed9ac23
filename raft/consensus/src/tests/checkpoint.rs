//! Checkpoints while entries are applied.

use std::time::Duration;

use futures::{FutureExt as _, poll};
use tempfile::TempDir;

use super::*;

#[tokio::test]
async fn a_checkpoint_whose_asker_went_away_is_waited_for() {
    let dir = TempDir::new().unwrap();
    let mut log = open_log(dir.path());
    let state = dir.path().join("state");
    let mut machine = Machine::open(&state, log.flushed(), Planted::NONE, Default::default()).unwrap();
    append(&mut log, [membership(0)]).await;
    apply(&mut machine, [membership(0)]).await;
    for index in 1..=20 {
        append(&mut log, [entry(1, index, 10)]).await;
        apply(&mut machine, [entry(1, index, 10)]).await;
        {
            let mut given_up = std::pin::pin!(machine.checkpoint());
            // All locks are free, so this gets as far as writing the file.
            drop(poll!(&mut given_up));
        }
        let saved = machine.checkpoint().await.expect("the log is flushed");
        assert_eq!(saved.applied().unwrap(), index);
    }
}

#[tokio::test]
async fn entries_that_come_during_a_checkpoint_are_in_the_next() {
    let dir = TempDir::new().unwrap();
    let mut log = open_log(dir.path());
    append(&mut log, [membership(0)]).await;
    append(&mut log, (1..=40).map(|index| entry(1, index, 10))).await;
    let state = dir.path().join("state");
    let mut machine = Machine::open(&state, log.flushed(), Planted::NONE, Default::default()).unwrap();
    apply(&mut machine, [membership(0)]).await;
    for index in 1..=40 {
        apply(&mut machine, [entry(1, index, 10)]).await;
        let before = *machine.applied().borrow();
        let checkpoint = tokio::spawn({
            let machine = machine.clone();
            async move { machine.checkpoint().await }
        });
        tokio::task::yield_now().await;
        if index % 2 == 0 && index < 40 {
            continue;
        }
        let saved = checkpoint.await.unwrap().expect("the log is flushed");
        assert!(saved.applied().unwrap() >= before);
    }
    let last = machine.checkpoint().await.unwrap();
    assert_eq!(last.applied().unwrap(), 40);
    assert_eq!(last.state_hash().unwrap(), machine.view().state_hash().unwrap());
}

/// On a disk that is slower than those of the other members, the log is never flushed up to the last applied
/// entry.
#[tokio::test]
async fn a_checkpoint_is_made_on_a_disk_that_never_catches_up() {
    let dir = TempDir::new().unwrap();
    let flushed = tokio::sync::watch::Sender::new(0);
    let mut machine =
        Machine::open(dir.path(), flushed.subscribe(), Planted::NONE, Default::default()).unwrap();
    apply(&mut machine, [membership(0)]).await;
    for index in (1..=50).map(|turn| 2 * turn) {
        apply(&mut machine, [entry(1, index, 10)]).await;
        let mut checkpoint = std::pin::pin!(machine.checkpoint());
        assert!(poll!(&mut checkpoint).is_pending(), "the log does not have it");
        // The next entry comes before the log has this one.
        let mut applying = machine.clone();
        apply(&mut applying, [entry(1, index + 1, 10)]).await;
        flushed.send_replace(index + 1);
        let saved = tokio::time::timeout(Duration::from_secs(10), checkpoint).await.expect("in time");
        assert_eq!(saved.unwrap().applied().unwrap(), index);
    }
}

#[tokio::test]
async fn many_changes_delay_new_writes_only_during_a_checkpoint() {
    let dir = TempDir::new().unwrap();
    let flushed = tokio::sync::watch::Sender::new(0);
    let machine = Machine::open(dir.path(), flushed.subscribe(), Planted::NONE, Default::default()).unwrap();
    apply(&mut machine.clone(), [membership(0)]).await;
    let mut indexes = 1..400_000;
    let mut is_delayed_at = async |bytes: usize| {
        while machine.pending_bytes() < bytes && !indexes.is_empty() {
            apply(&mut machine.clone(), indexes.by_ref().take(2000).map(|index| entry(1, index, 10))).await;
        }
        machine.throttle_write().now_or_never().is_none()
    };
    assert!(!is_delayed_at(10 << 20).await);
    let mut checkpoint = std::pin::pin!(machine.checkpoint());
    assert!(poll!(&mut checkpoint).is_pending(), "the log is never flushed");
    assert!(!is_delayed_at(4 << 20).await);
    assert!(is_delayed_at(20 << 20).await);
}
