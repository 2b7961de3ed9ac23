//! One node whose program was upgraded, with a real log and state. Each start of it is another term of leading.

use std::path::Path;
use std::time::{Duration, Instant};

use trow_raft_state::LevelRise;
use trow_raft_types::command::{LEVEL, WAL_LEVEL};
use trow_raft_types::{Command, Generation, Member, MemberState, NodeId, Outcome};

use super::{StoredWindow, restart_level_delay};
use crate::metadata::{Metadata, ProposeError, Settings};

const ME: NodeId = NodeId(1);
const HOUR: Duration = Duration::from_secs(3600);
/// More than passes during a test.
const SLACK: Duration = Duration::from_secs(300);

fn member(max_level: u32) -> Member {
    Member {
        id: ME,
        name: "n1".into(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    }
}

async fn start(dir: &Path, level_delay: Duration) -> Metadata {
    let begun = Instant::now();
    loop {
        match Metadata::open(Settings { level_delay, ..Settings::single_node(ME, dir) }).await {
            Ok(node) => return node,
            // Tasks of the one before it may hold the files for a moment.
            Err(error) => assert!(begun.elapsed() < Duration::from_secs(20), "open: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn stop(node: Metadata) {
    node.shutdown().await;
}

/// A cluster that the version before founded, now run by this one.
async fn upgraded(dir: &Path, level_delay: Duration) -> Metadata {
    let node = start(dir, level_delay).await;
    node.initialize([ME].into()).await.expect("initialise");
    node.bootstrap(1, vec![member(LEVEL - 1)]).await;
    node
}

async fn eventually<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(start.elapsed() < Duration::from_secs(60), "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn left(node: &Metadata) -> Duration {
    let rise = eventually("the rise is noted", || LevelRise::next(&node.local()).expect("readable")).await;
    assert_eq!(rise.level, LEVEL);
    rise.remaining
}

fn is_about(left: Duration, expected: Duration) -> bool {
    left <= expected + SLACK && left + SLACK >= expected
}

async fn pass(node: &Metadata, time: Duration) {
    done(node, Command::Tick { elapsed: time.as_millis() as u64 }).await;
}

async fn done(node: &Metadata, command: Command) {
    assert_eq!(node.propose("test", command).await.expect("proposed").outcome, Outcome::Done);
}

async fn rises(node: &Metadata) {
    let level = || (node.local().level().expect("readable") == LEVEL).then_some(());
    eventually("the level rises", level).await;
    assert_eq!(LevelRise::next(&node.local()).expect("readable"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_delay_goes_on_under_the_next_leader() {
    let dir = tempfile::tempdir().expect("directory");
    let node = upgraded(dir.path(), 24 * HOUR).await;
    assert!(is_about(left(&node).await, 24 * HOUR));
    pass(&node, 20 * HOUR).await;
    stop(node).await;

    let node = start(dir.path(), 24 * HOUR).await;
    assert!(is_about(left(&node).await, 4 * HOUR));
    pass(&node, 3 * HOUR).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(node.local().level().expect("readable"), LEVEL - 1, "the leader has looked, and waits");
    pass(&node, HOUR + SLACK).await;
    rises(&node).await;
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_back_at_the_version_before_begins_the_delay_anew() {
    let dir = tempfile::tempdir().expect("directory");
    let node = upgraded(dir.path(), 24 * HOUR).await;
    left(&node).await;
    pass(&node, 20 * HOUR).await;
    done(&node, Command::ChangeMember { member: member(LEVEL - 1) }).await;
    let taken_back = || StoredWindow::read(&node.local()).expect("readable").window.is_none().then_some(());
    eventually("the leader takes its note back", taken_back).await;
    stop(node).await;
    let node = start(dir.path(), 24 * HOUR).await;
    assert!(is_about(left(&node).await, 24 * HOUR));

    // Where a leader of the version before did not do that, the member does.
    pass(&node, 20 * HOUR).await;
    assert!(is_about(left(&node).await, 4 * HOUR));
    assert!(restart_level_delay(&node).await);
    assert!(is_about(left(&node).await, 24 * HOUR));
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_above_the_level_is_refused_with_when_it_rises_and_how_to_raise_it_now() {
    let dir = tempfile::tempdir().expect("directory");
    let node = upgraded(dir.path(), 24 * HOUR).await;
    left(&node).await;
    assert_eq!(node.check_level(LEVEL - 1), Ok(()));
    let refused = node.check_level(LEVEL).expect_err("above the level");
    assert!(matches!(refused, ProposeError::Level { needs: LEVEL, rise: Some(_), .. }), "{refused:?}");
    let said = refused.to_string();
    let names = |left: &str| said.contains(&format!("it rises to {LEVEL} in {left}"));
    assert!(names("23 h 5") || names("24 h 0 min"), "{said}");
    assert!(said.ends_with(", or immediately with `trow cluster upgrade --finish`"), "{said}");
    // The next rise does not bring everything.
    let refused = node.propose("test", Command::Probe).await.expect_err("above every level");
    assert!(refused.to_string().ends_with("for the nodes to upgrade"), "{refused}");

    let (level, command) = LevelRise::finish(&node.local()).expect("readable").expect("it can rise");
    assert_eq!(level, LEVEL);
    done(&node, command).await;
    rises(&node).await;
    assert_eq!(node.check_level(LEVEL), Ok(()));
    assert_eq!(LevelRise::finish(&node.local()).expect("readable"), None);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_delay_the_level_rises_at_once_and_nothing_is_noted() {
    let dir = tempfile::tempdir().expect("directory");
    let node = upgraded(dir.path(), Duration::ZERO).await;
    rises(&node).await;
    assert_eq!(node.local().sealed("level-rise").expect("readable"), None);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_write_ahead_file_is_used_only_when_the_state_on_disk_has_its_level() {
    let dir = tempfile::tempdir().expect("directory");
    let node = start(dir.path(), HOUR).await;
    node.initialize([ME].into()).await.expect("initialise");
    node.bootstrap(1, vec![member(WAL_LEVEL - 1)]).await;
    let wal = || std::fs::read(dir.path().join("log.wal")).expect("readable");
    left(&node).await;
    // The first checkpoint is made by the task that would begin to use the file.
    eventually("a checkpoint", || (node.0.machine.checkpoint_index().expect("readable") > 0).then_some(()))
        .await;
    assert!(wal().is_empty());

    pass(&node, HOUR + SLACK).await;
    eventually("the file is made", || (!wal().is_empty()).then_some(())).await;
    assert!(node.0.machine.checkpoint_view().level().expect("readable") >= WAL_LEVEL);
    node.0.log.flush().await.expect("flushed");
    node.propose("somebody", Command::Tick { elapsed: 1 }).await.expect("proposed");
    assert!(wal().windows(8).any(|bytes| bytes == b"somebody"));
    stop(node).await;
}
