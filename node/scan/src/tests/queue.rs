//! What the worker is asked to scan.

use trow_api_admin::endpoints::scan::RequestScan;
use trow_api_admin::types::scan::worker::ScanInProgress;
use trow_api_policy::vulnerability::Gap;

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
    let is_watched = |days: u64| node.inventory_at(clock::now() + days * DAY).images[0].is_watched;
    assert!(is_watched(29) && !is_watched(31));
    node.commit(Command::NotePulls { digests: vec![digest], all: false }).await;
    assert!(is_watched(31));
}

#[tokio::test]
async fn a_failure_keeps_the_earlier_result_and_is_retried_after_a_day_with_a_new_database_or_on_request() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1"]).await;
    let failure = Submission {
        database: node.database + 1,
        report: None,
        error: Some("broken".into()),
        ..node.submission(&[])
    };
    node.scans.submit("worker", digest, failure).await.unwrap();
    assert_eq!(node.queue_for("1", node.database + 2).await, [(digest, true)]);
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
async fn lost_artifacts_are_purged_together_so_that_a_backup_restarts_only_once() {
    let (node, mut reports) = (Node::start().await, Vec::new());
    for name in ["a", "b", "c", "d"] {
        let digest = node.put(&format!("a/app:{name}"), &image(name)).await;
        node.scanned(digest, &[]).await;
        let view = node.metadata.local();
        let artifact = ScanResult::of(&view, &digest).unwrap().scan.unwrap().artifact;
        reports.extend(view.manifest(&crate::artifact::REPO, &artifact).unwrap().unwrap().blobs);
    }
    node.commit(Command::SetLost { digests: reports, seen: u64::MAX }).await;
    let purges = cleanup::lost(&node.metadata.local()).unwrap();
    assert!(matches!(&purges[..], [Command::Purge { manifests, .. }] if manifests.len() == 4), "{purges:?}");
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

#[tokio::test]
async fn an_image_that_stops_the_worker_goes_behind_equally_urgent_ones_and_then_fails() {
    let node = Node::start().await;
    let [small, large] = [node.put("a/app:1", &image("a")).await, node.put("a/app:2", &image("b")).await];
    node.put("a/backlog:1", &image("c")).await;
    for name in ["a/app:2", "a/app:1"] {
        node.image("alice", name, true).await.unwrap();
    }
    let backlog = (digest(&image("c")), false);
    let restart = async || {
        let (state, scanning) =
            (node.worker(node.database), ScanInProgress { repo: repo("a/app"), digest: large });
        assert_eq!(
            node.poll(Poll { state: state.clone(), scanning: Some(scanning), is_first: false }).await,
            []
        );
        node.poll(Poll { state, scanning: None, is_first: true }).await
    };
    assert_eq!(restart().await, [(small, false), (large, false), backlog]);
    assert!(!node.image("alice", "a/app:2", false).await.unwrap().summary.has_failed);
    assert_eq!(restart().await, [(small, false), backlog]);
    let status = node.fresh().await.status(permissions("root")).await.unwrap();
    assert!(status.failures[0].why.contains("stopped 2 times"), "{status:?}");
}

#[tokio::test]
async fn a_result_without_an_analysis_is_rescanned_first_even_if_its_layers_are_unreadable() {
    let node = Node::start().await;
    let [watched, unwatched] = [node.put("a/app:1", &image("a")).await, node.put("a/app", &image("b")).await];
    for digest in [watched, unwatched] {
        node.scans
            .submit("worker", digest, Submission { analysis: None, ..node.submission(&[]) })
            .await
            .unwrap();
    }
    let earlier_worker = WorkerState { java_database: None, ..node.worker(node.database) };
    assert_eq!(node.poll(Poll { state: earlier_worker, ..Poll::default() }).await, []);
    assert_eq!(node.queue_for("1", node.database).await, [(watched, false), (unwatched, false)]);
    assert_eq!(node.image("alice", "a/app:1", false).await.unwrap().summary.gaps, [Gap::SbomOnly]);

    node.scanned(unwatched, &[]).await;
    let failure =
        Submission { report: None, error: Some("gone".into()), is_temporary: true, ..node.submission(&[]) };
    for _ in 0..8 {
        node.scans.submit("worker", watched, failure.clone()).await.unwrap();
    }
    assert_eq!(node.queue().await, []);
    assert_eq!(node.queue_for("1", node.database + 1).await, [(watched, true)]);
}

#[tokio::test]
async fn unidentified_jars_are_a_gap_and_are_tried_with_each_index_for_a_week() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    let (now, mut is_due, mut has_gap) = (clock::now(), Vec::new(), Vec::new());
    for index in [now - DAY, now - DAY, now - 1000, now + DAY, now + 2 * DAY, now + 8 * DAY, now + 20 * DAY] {
        let worker = WorkerState { java_database: Some(index), ..node.worker(node.database) };
        is_due.push(ScanResult::of(&node.metadata.local(), &digest).unwrap().work(&worker).is_some());
        if is_due.last() == Some(&true) {
            let submission = Submission { incomplete_java_database: Some(index), ..node.submission(&[]) };
            node.scans.submit("worker", digest, submission).await.unwrap();
        }
        node.scans.submit("worker", digest, Submission { sbom: None, ..node.submission(&[]) }).await.unwrap();
        has_gap.push(
            node.image("alice", "a/app:1", false).await.unwrap().summary.gaps == [Gap::UnidentifiedJars],
        );
    }
    assert_eq!(is_due, [true, false, true, true, true, true, false]);
    assert_eq!(has_gap, [true, true, true, true, true, false, false]);
}

#[tokio::test]
async fn a_request_for_a_new_sbom_outlasts_a_rescan() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &[]).await;
    let request = RequestScan { name: "a/app:1".to_owned(), host: None, recreate: true };
    assert!(node.scans.request_scan(&permissions("alice"), request).await.unwrap().platforms[0].needs_sbom);
    node.scans.submit("worker", digest, Submission { sbom: None, ..node.submission(&[]) }).await.unwrap();
    assert_eq!(node.queue_for("1", node.database).await, [(digest, false)]);
    node.scanned(digest, &[]).await;
    assert_eq!(node.queue().await, []);
}

#[tokio::test]
async fn a_cached_image_is_watched_only_once_it_was_pulled_or_runs() {
    let node = Node::start().await;
    let pulled = node.put("f/example.com/app:1", &image("a")).await;
    let running = node.put("f/example.com/app:2", &image("b")).await;
    node.put("f/example.com/app:3", &image("looked up")).await;
    assert_eq!(node.queue().await, []);
    let record =
        crate::pulled::Pulled::add(&node.metadata.local(), &repo("f/example.com/app"), &pulled).unwrap();
    node.commit(Command::ChangeRecords { changes: Vec::from_iter(record), audit: None }).await;
    node.run(running, "Pod shop/web").await;
    assert_eq!(node.queue().await, [running, pulled]);
}

#[tokio::test]
async fn a_new_scanner_that_cannot_read_the_layers_matches_the_earlier_sbom() {
    let node = Node::start().await;
    let (digest, database) = (node.put("a/app:1", &image("a")).await, node.database + 1);
    node.scanned(digest, &[]).await;
    assert_eq!(node.queue_for("2", database).await, [(digest, false)]);
    let rescan = Submission {
        scanner: "2".into(),
        database,
        sbom: None,
        used_analysis: false,
        ..node.submission(&["CVE-1"])
    };
    let failure = Submission { report: None, error: Some("gone".into()), ..rescan.clone() };
    node.scans.submit("worker", digest, failure).await.unwrap();
    assert_eq!(node.queue_for("2", database).await, [(digest, true)]);

    node.scans.submit("worker", digest, rescan).await.unwrap();
    let scan = node.image("alice", "a/app:1", false).await.unwrap();
    assert_eq!((scan.findings.len(), scan.summary.gaps), (1, vec![Gap::SbomOnly]));
    assert_eq!(node.queue_for("2", database).await, [(digest, false)]);
}

#[tokio::test]
async fn a_cached_copy_without_blobs_does_not_stop_the_rescans_of_a_pushed_image() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &[]).await;
    node.run(digest, "Pod shop/web").await;
    node.put("f/example.com/app:1", &image("a")).await;
    assert_eq!(node.queue().await, []);

    node.add_workload("Pod shop/copy", "example.com/app:1", Some(digest), &[]).await;
    let (repo, database) = (repo("f/example.com/app"), node.database + 1);
    let failure =
        Submission { repo, database, report: None, error: Some("gone".into()), ..node.submission(&[]) };
    node.scans.submit("worker", digest, failure).await.unwrap();
    assert_eq!(node.queue_for("1", database).await, [(digest, true)]);
}

#[tokio::test]
async fn a_cached_index_is_watched_once_any_of_its_platforms_was_pulled() {
    let node = Node::start().await;
    let (amd, arm) = (image("amd"), image("arm"));
    node.put("f/example.com/app:1", &index(&[(&amd, "linux/amd64"), (&arm, "linux/arm64")])).await;
    let pulled = node.put("f/example.com/app", &arm).await;
    assert_eq!(node.inventory_at(clock::now()).not_pulled, [(repo("f/example.com/app"), pulled)]);
    let record =
        crate::pulled::Pulled::add(&node.metadata.local(), &repo("f/example.com/app"), &pulled).unwrap();
    node.commit(Command::ChangeRecords { changes: Vec::from_iter(record), audit: None }).await;
    assert_eq!(node.queue().await, [digest(&amd)]);
}
