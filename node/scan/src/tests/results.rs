//! Storing and deleting results.

use trow_api_admin::types::scan::worker::DOCUMENT_MAX;

use super::*;
use crate::artifact::REPO;
use crate::records::{DAY, ScanResult};

#[tokio::test]
async fn invalid_oversized_and_outdated_submissions_leave_the_result_unchanged() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1"]).await;
    let (clean, sbom) = (node.submission(&[]), |bytes: &[u8]| Some(STANDARD.encode(bytes)));
    for (submission, why) in [
        (Submission { database: node.database - 1, ..clean.clone() }, "from a newer database"),
        (Submission { database: clock::now() + 2 * DAY, ..clean.clone() }, "in the future"),
        (Submission { sbom: sbom(b"{}"), ..clean.clone() }, "invalid SBOM"),
        (Submission { sbom: sbom(&compress(b"<html>")), ..clean.clone() }, "invalid SBOM"),
        (
            Submission { sbom: sbom(&compress(&vec![b' '; DOCUMENT_MAX + 1])), ..clean.clone() },
            "exceeds 64 MiB",
        ),
        (Submission { sbom: None, scanner: "2".to_owned(), ..clean.clone() }, "no SBOM of this scanner"),
        (Submission { report: None, ..clean.clone() }, "either a report or an error"),
    ] {
        let error = node.scans.submit("worker", digest, submission).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(node.image("alice", "a/app:1", false).await.unwrap().findings.len(), 1);
    assert!(matches!(
        node.scans.submit("worker", Digest::sha256(b"a"), clean).await,
        Err(ScanError::NotFound(_))
    ));
}

#[tokio::test]
async fn an_unchanged_report_only_updates_the_date() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1", "CVE-2"]).await;
    let stored = || ScanResult::of(&node.metadata.local(), &digest).unwrap().scan.unwrap();
    let before = stored();
    let rescan =
        Submission { sbom: None, database: node.database + 1, ..node.submission(&["CVE-2", "CVE-1"]) };
    node.scans.submit("worker", digest, rescan).await.unwrap();
    assert_eq!((stored().artifact, stored().database), (before.artifact, before.database + 1));
}

#[tokio::test]
async fn only_a_new_serious_finding_in_a_running_image_is_an_event() {
    let node = Node::start().await;
    let platform = node.put("a/app", &image("a")).await;
    let root = node.put("a/app:1", &index(&[(&image("a"), "linux/amd64")])).await;
    node.scanned(platform, &["CVE-1"]).await;
    let earlier = ScanResult::of(&node.metadata.local(), &platform).unwrap().scan.unwrap();
    let event = async |report| {
        node.fresh()
            .await
            .event(&repo("a/app"), platform, &earlier, &report)
            .await
            .unwrap()
            .map(|it| it.reason)
    };
    assert_eq!(event(report(&["CVE-1", "CVE-2"])).await, None);

    node.run(root, "OldReplicaSet shop/web").await;
    assert_eq!(event(report(&["CVE-1", "CVE-2"])).await, None);
    node.run(root, "Pod shop/web").await;
    assert_eq!(event(report(&["CVE-1", "CVE-2"])).await.as_deref(), Some("CVE-2"));
    let mut minor = report(&["CVE-1", "CVE-2", "CVE-3"]);
    (minor.findings[1].severity, minor.findings[2].fixed_in) = (Severity::Medium, None);
    assert_eq!(event(minor).await, None);
    let many: Vec<String> = (10..35).map(|n| format!("CVE-{n}")).collect();
    assert!(
        event(report(&Vec::from_iter(many.iter().map(String::as_str))))
            .await
            .unwrap()
            .ends_with("CVE-29, and 5 more")
    );
}

#[tokio::test]
async fn the_cleanup_deletes_results_of_deleted_manifests_and_old_unnamed_artifacts() {
    let node = Node::start().await;
    let (kept, deleted) = (node.put("a/app:1", &image("a")).await, node.put("a/app:2", &image("b")).await);
    node.scanned(kept, &["CVE-1"]).await;
    node.scanned(kept, &["CVE-2"]).await;
    node.scanned(deleted, &["CVE-3"]).await;
    node.commit(Command::DeleteManifest { repo: repo("a/app"), digest: deleted }).await;
    let artifacts = || node.metadata.local().manifests_of(&REPO, &Default::default()).unwrap().items.len();

    cleanup::run(&node.metadata).await.unwrap();
    assert!(ScanResult::of(&node.metadata.local(), &deleted).unwrap().scan.is_none());
    assert_eq!(artifacts(), 3);
    cleanup::run_at(&node.metadata, clock::now() + DAY).await.unwrap();
    assert_eq!(artifacts(), 1);
    assert_eq!(node.image("alice", "a/app:1", false).await.unwrap().findings[0].id, "CVE-2");
}

#[tokio::test]
async fn results_are_neither_a_listed_repository_nor_an_obstacle_to_a_restore() {
    let node = Node::start().await;
    node.scanned(node.put("f/example.com/app:1", &image("a")).await, &[]).await;
    let view = node.metadata.local();
    assert!(view.repo_exists(&REPO).unwrap());
    assert_eq!((view.repos(None, 10).unwrap(), view.any_repo_in_use().unwrap()), (vec![], None));
    assert_eq!(view.cached_repos(None, 10).unwrap(), [repo("f/example.com/app")]);
}

#[tokio::test]
async fn a_purge_includes_the_current_and_the_replaced_sboms_of_only_that_image() {
    let node = Node::start().await;
    let (purged, kept) = (node.put("a/app:1", &image("a")).await, node.put("a/app:2", &image("b")).await);
    let mut sboms = Vec::new();
    for (n, digest) in [purged, purged, kept].into_iter().enumerate() {
        let sbom = compress(n.to_string().as_bytes());
        sboms.push(Digest::sha256(&sbom));
        let submission = Submission { sbom: Some(STANDARD.encode(sbom)), ..node.submission(&[]) };
        node.scans.submit("worker", digest, submission).await.unwrap();
        cleanup::run_at(&node.metadata, clock::now() + DAY).await.unwrap();
    }
    let ScanPurge { artifacts, blobs } = ScanPurge::of(&node.metadata.local(), [purged]).unwrap();
    node.commit(Command::Purge { manifests: Vec::from_iter(artifacts), blobs: Vec::from_iter(blobs) }).await;
    let exists = |sbom| node.metadata.local().blob(sbom).unwrap().is_some();
    assert_eq!(Vec::from_iter(sboms.iter().map(exists)), [false, false, true]);
    assert!(node.image("alice", "a/app:2", false).await.unwrap().summary.is_clean());
}
