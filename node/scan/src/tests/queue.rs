//! What the worker is asked to scan.

use super::*;
use crate::records::{DAY, ScanResult};

#[tokio::test]
async fn requests_come_first_then_running_images_then_new_ones_then_outdated_results() {
    let node = Node::with(Settings { repos: vec!["a/**".parse().unwrap()], ..Settings::default() }).await;
    let running = node.put("a/app", &image("running")).await;
    let requested = node.put("b/app:1", &image("requested")).await;
    let [old, new] = [node.put("a/app:1", &image("old")).await, node.put("a/app:2", &image("new")).await];
    let outdated = node.put("a/app:3", &image("outdated")).await;
    node.put("a/app", &image("untagged")).await;
    node.put("b/app:2", &image("elsewhere")).await;
    node.run(running, "Pod shop/web").await;
    node.scanned(outdated, &[]).await;
    node.image("root", "b/app:1", true).await.unwrap();

    let expected = [(requested, false), (running, false), (new, false), (old, false), (outdated, true)];
    assert_eq!(node.queue_for("1", node.database + 1).await, expected);
    node.scanned(requested, &[]).await;
    assert_eq!(node.queue().await, [running, new, old]);
}

#[tokio::test]
async fn another_scanner_reads_the_layers_again_unless_its_database_is_older() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &[]).await;
    assert_eq!(node.queue_for("2", node.database).await, [(digest, false)]);
    assert_eq!(node.queue_for("2", node.database - 1).await, []);
}

#[tokio::test]
async fn a_tag_is_no_longer_watched_thirty_days_after_its_last_use() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    let is_watched = |days: u64| {
        let inventory =
            Inventory::read_at(&node.metadata.local(), &node.scans.parts.settings, clock::now() + days * DAY);
        inventory.unwrap().images[0].is_watched
    };
    assert!(is_watched(29) && !is_watched(31));
    node.commit(Command::NotePulls { digests: vec![digest], all: false }).await;
    assert!(is_watched(31));
}

#[tokio::test]
async fn a_failure_keeps_the_earlier_result_and_is_retried_after_a_day_or_on_request() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1"]).await;
    node.failed(digest, "a/app").await;
    assert_eq!(node.queue_for("1", node.database + 1).await, []);
    let mut result = ScanResult::of(&node.metadata.local(), &digest).unwrap();
    assert!(result.is_backing_off(clock::now() + DAY / 2) && !result.is_backing_off(clock::now() + DAY));
    result.failure.as_mut().unwrap().attempts = 1;
    assert!(!result.is_backing_off(clock::now() + 10_000), "a temporary failure waits as long");

    let scan = node.image("alice", "a/app:1", true).await.unwrap();
    assert!(scan.summary.has_failed && scan.findings.len() == 1);
    assert_eq!(node.queue_for("1", node.database + 1).await, [(digest, true)]);
}

#[tokio::test]
async fn an_image_whose_artifact_is_lost_is_not_scanned_and_is_queued_again() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &[]).await;
    let view = node.metadata.local();
    let report = ScanResult::of(&view, &digest).unwrap().scan.unwrap().report;
    // With the view's index, the report would be ignored if the leader assigned the partition's owners in between.
    node.commit(Command::SetLost { digests: vec![report], seen: u64::MAX }).await;
    assert!(!node.image("alice", "a/app:1", false).await.unwrap().summary.is_scanned);
    assert_eq!(node.queue().await, [digest]);
    cleanup::run(&node.metadata).await.unwrap();
    assert_eq!(node.metadata.local().lost_count().unwrap(), 0);
    node.scanned(digest, &[]).await;
    assert!(node.image("alice", "a/app:1", false).await.unwrap().summary.is_clean());
}

#[tokio::test]
async fn at_the_limit_unwatched_results_are_removed_and_then_the_status_warns() {
    let node = Node::with(Settings { results_max: 1, ..Settings::default() }).await;
    let (unwatched, first) = (node.put("a/app", &image("a")).await, node.put("a/app:1", &image("b")).await);
    node.scanned(unwatched, &[]).await;
    assert_eq!(node.queue().await, [first]);
    node.fresh().await.submit("worker", first, node.submission(&[])).await.unwrap();
    assert!(ScanResult::of(&node.metadata.local(), &unwatched).unwrap().scan.is_none());

    node.put("a/app:2", &image("c")).await;
    assert_eq!(node.queue().await, []);
    let status = node.fresh().await.status(permissions("root")).await.unwrap();
    assert!(status.warnings[0].contains("new images are not scanned"), "{status:?}");
}

#[tokio::test]
async fn a_request_lasts_only_as_long_as_its_image() {
    let node = Node::start().await;
    let digest = node.put("a/first", &image("a")).await;
    let cached = node.put("f/example.com/app", &index(&[(&image("b"), "linux/amd64")])).await;
    for name in [format!("a/first@{digest}"), format!("example.com/app@{cached}")] {
        node.image("alice", &name, true).await.unwrap();
    }
    assert_eq!(node.queue().await.len(), 2);

    node.put("a/second", &image("a")).await;
    node.commit(Command::DeleteManifest { repo: repo("a/first"), digest }).await;
    node.commit(Command::DropCached { repo: repo("f/example.com/app"), digests: vec![cached] }).await;
    assert_eq!(node.queue().await, []);
    node.image("alice", &format!("a/second@{digest}"), true).await.unwrap();
    assert_eq!(node.queue().await, [digest]);
}
