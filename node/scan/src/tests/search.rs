//! Searches, and their count of what they could not cover.

use prometheus_client::registry::Registry;
use trow_api_admin::endpoints::scan::SearchVulnerabilities;
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::search::{AffectedImage, Coverage};

use super::*;
use crate::records::ScanResult;

pub(super) async fn search(node: &Node, user: &str, query: Value) -> (Vec<AffectedImage>, Coverage) {
    let query: SearchVulnerabilities = serde_json::from_value(query).unwrap();
    let mut lines = node.scans.search(permissions(user), query, InUseTracking::Fresh).await.unwrap();
    let (mut images, mut coverage) = (Vec::new(), Coverage::default());
    while let Some(line) = lines.recv().await {
        images.extend(line.image);
        coverage = line.coverage.unwrap_or(coverage);
    }
    assert!(coverage.is_complete);
    (images, coverage)
}

pub(super) fn names(images: &[AffectedImage]) -> Vec<String> {
    images.iter().map(|image| image.tag.as_ref().map_or("untagged".to_owned(), ToString::to_string)).collect()
}

/// Returns a node with images in every state.
async fn populated() -> Node {
    let node = Node::start().await;
    node.scanned(node.put("a/app:idle", &image("a")).await, &["CVE-1", "CVE-2"]).await;
    node.scanned(node.put("a/app:clean", &image("b")).await, &[]).await;
    node.scanned(node.put("a/app", &image("c")).await, &["CVE-1"]).await;
    node.scanned(node.put("b/app:private", &image("d")).await, &["CVE-1"]).await;
    node.run(node.put("a/app:pending", &image("e")).await, "Pod shop/new").await;
    let platform = node.put("a/app", &image("f")).await;
    node.run(node.put("a/app:running", &index(&[(&image("f"), "linux/amd64")])).await, "Deployment shop/web")
        .await;
    node.run(platform, "Pod shop/web-0").await;
    node.scanned(platform, &["CVE-1"]).await;
    node
}

#[tokio::test]
async fn a_search_of_running_images_names_the_workloads_and_the_unscanned_images() {
    let node = populated().await;
    let (images, coverage) = search(&node, "root", json!({ "id": "cve-1", "running": true })).await;
    assert_eq!(names(&images), ["running"]);
    assert_eq!(images[0].workloads, ["Deployment shop/web", "Pod shop/web-0"]);
    assert!(coverage.sentences(true)[0].starts_with("Searched 1 of 2 running images; 1 is not scanned."));
    assert_eq!(coverage.unscanned_images, ["a/app:pending"]);
}

#[tokio::test]
async fn a_search_includes_an_image_that_started_running_after_a_slow_listing() {
    let mut node = Node::start().await;
    let (digest, parts) = (node.put("a/app:new", &image("a")).await, node.scans.parts.clone());
    node.scans.inventory = CachedCount::new(move |view| {
        // Only a slow listing is throttled.
        std::thread::sleep(Duration::from_millis(300));
        Inventory::read(view, &parts.settings, &parts.resolver).map(Arc::new)
    });
    assert_eq!(search(&node, "root", json!({ "running": true })).await.1.images, 0);
    node.run(digest, "Pod shop/new").await;
    assert_eq!(search(&node, "root", json!({ "running": true })).await.1.images, 1);
}

#[tokio::test]
async fn running_images_come_first_only_for_a_caller_who_may_see_them() {
    let node = populated().await;
    assert_eq!(names(&search(&node, "root", json!({})).await.0), ["running", "idle", "untagged", "private"]);
    let (images, coverage) = search(&node, "alice", json!({})).await;
    assert_eq!(names(&images), ["idle", "running"]);
    assert!(images[1].workloads.is_empty() && coverage.is_limited && coverage.images == 4);
}

#[tokio::test]
async fn a_package_matches_without_a_finding_and_an_id_must_match_whole() {
    let node = populated().await;
    for (query, matches) in [
        (json!({ "package": "ZLI" }), 5),
        (json!({ "package": "log4j", "id": "CVE-2" }), 1),
        (json!({ "package": "zlib", "id": "CVE-2" }), 0),
        (json!({ "id": "CVE-" }), 0),
        (json!({ "package": "version" }), 0),
    ] {
        assert_eq!(search(&node, "root", query.clone()).await.0.len(), matches, "{query}");
    }
    let (images, coverage) = search(&node, "root", json!({ "id": "CVE-1", "n": 1 })).await;
    assert_eq!((images.len(), coverage.matches), (1, 4));
}

#[tokio::test]
async fn an_unreadable_report_counts_as_not_scanned() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1"]).await;
    node.blobs.corrupt(&ScanResult::of(&node.metadata.local(), &digest).unwrap().scan.unwrap().report, None);
    let (_, coverage) = search(&node, "root", json!({ "id": "CVE-1" })).await;
    assert_eq!((coverage.searched, coverage.unscanned), (0, 1));
}

#[tokio::test]
async fn the_metrics_count_running_images_by_their_worst_finding() {
    let (node, mut registry) = (populated().await, Registry::default());
    node.add_workload("Pod shop/db", "example.com/db:1", None, &[]).await;
    node.run(digest(&image("a")), "OldReplicaSet shop/web").await;
    tokio::spawn(node.fresh().await.register(&mut registry));
    let is_counted = async {
        loop {
            let mut page = String::new();
            prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
            let counts = [
                ("running", "not_scanned", 2),
                ("running", "critical", 1),
                ("running", "clean", 0),
                ("idle", "critical", 1),
            ];
            if counts
                .iter()
                .all(|(kind, state, n)| page.contains(&format!("{kind}_images{{state=\"{state}\"}} {n}")))
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), is_counted).await.unwrap();
}

#[tokio::test]
async fn untagged_images_and_outdated_results_are_counted_and_named() {
    let node = Node::start().await;
    node.scanned(node.put("a/app:old", &image("a")).await, &[]).await;
    let untagged = node.put("f/example.com/app", &image("b")).await;
    node.queue_for("1", node.database + 1).await;
    let text = search(&node, "root", json!({ "id": "CVE-1" })).await.1.sentences(false).join("\n");
    assert!(text.starts_with("Searched 1 of 2 images; 1 is not scanned; 1 was not rescanned"), "{text}");
    assert!(
        text.contains(&format!("f/example.com/app@{untagged}.\nIncomplete or outdated: a/app:old.")),
        "{text}"
    );
}

#[tokio::test]
async fn a_search_without_matches_says_what_it_rests_on() {
    let node = Node::start().await;
    let platform = node.put("a/app", &image("a")).await;
    node.put("a/app", &image("b")).await;
    node.put("a/app:1", &index(&[(&image("a"), "linux/amd64"), (&image("b"), "linux/arm64")])).await;
    node.scans
        .submit("worker", platform, Submission { analysis: None, ..node.submission(&[]) })
        .await
        .unwrap();
    let date = clock::timestamp(node.database);
    for (query, expected) in [
        (json!({ "id": "2099-1" }), format!("The database of {date} may not know CVE-2099-1 yet")),
        (json!({ "id": "Log4Shell" }), "not as a vulnerability's nickname".to_owned()),
        (json!({ "package": "xz" }), "contains \"xz\"".to_owned()),
    ] {
        let text = search(&node, "root", query).await.1.sentences(false).join("\n");
        for part in
            [&*expected, "1 has an old SBOM", "only for linux/amd64, and not for other platforms: a/app:1."]
        {
            assert!(text.contains(part), "{text}");
        }
    }
}

/// Returns each vulnerability with its numbers of images and workloads.
async fn by_id(node: &Node, user: &str, mut query: Value) -> (Vec<(String, u64, Option<u64>)>, Coverage) {
    query["by_id"] = true.into();
    let query = serde_json::from_value(query).unwrap();
    let mut lines = node.scans.search(permissions(user), query, InUseTracking::Fresh).await.unwrap();
    let (mut found, mut coverage) = (Vec::new(), Coverage::default());
    while let Some(line) = lines.recv().await {
        found.extend(line.vulnerability.map(|it| (it.id, it.images, it.workloads)));
        coverage = line.coverage.unwrap_or(coverage);
    }
    (found, coverage)
}

#[tokio::test]
async fn a_list_by_id_counts_each_workload_once_and_only_for_a_caller_who_may_see_them() {
    let node = populated().await;
    let sidecar = node.put("a/app:sidecar", &image("g")).await;
    node.run(sidecar, "Deployment shop/web").await;
    node.scanned(sidecar, &["CVE-1"]).await;
    let row = |id: &str, images, workloads| (id.to_owned(), images, workloads);
    let (all, coverage) = by_id(&node, "root", json!({})).await;
    assert_eq!(all, [row("CVE-1", 5, Some(2)), row("CVE-2", 1, Some(0))]);
    assert_eq!((coverage.totals.critical, coverage.unscanned), (2, 1));
    assert_eq!(by_id(&node, "root", json!({ "running": true })).await.0, [row("CVE-1", 2, Some(2))]);
    let (first, coverage) = by_id(&node, "alice", json!({ "n": 1 })).await;
    assert_eq!((first, coverage.totals.critical), (vec![row("CVE-1", 3, None)], 2));
}

#[tokio::test]
async fn the_fixable_filter_omits_only_findings_without_a_fix() {
    let node = Node::start().await;
    for (name, ids) in [("a/app:mixed", &["CVE-1", "CVE-2"][..]), ("a/app:unfixed", &["CVE-1"])] {
        let (digest, mut submission) = (node.put(name, &image(name)).await, node.submission(ids));
        submission.report.as_mut().unwrap().findings[0].fixed_in = None;
        node.scans.submit("worker", digest, submission).await.unwrap();
    }
    let all = search(&node, "root", json!({})).await.1;
    assert_eq!((all.totals.critical, all.fixable.critical), (3, 1));
    assert_eq!(names(&search(&node, "root", json!({ "fixable": true })).await.0), ["mixed"]);
    assert!(search(&node, "root", json!({ "fixable": true, "id": "CVE-1" })).await.0.is_empty());
    assert_eq!(by_id(&node, "root", json!({ "fixable": true })).await.0, [("CVE-2".to_owned(), 1, Some(0))]);
}

#[tokio::test]
async fn the_overview_counts_what_a_search_finds_for_the_same_caller() {
    let node = populated().await;
    node.run(node.put("b/app:hidden", &image("h")).await, "Pod b/hidden").await;
    for (user, tracking, only_running) in [
        ("root", InUseTracking::Fresh, true),
        ("root", InUseTracking::Off, false),
        ("viewer", InUseTracking::Fresh, true),
        ("alice", InUseTracking::Fresh, false),
    ] {
        let overview = node.scans.overview(&permissions(user), tracking).await.unwrap();
        let (images, coverage) = search(&node, user, json!({ "running": only_running })).await;
        assert_eq!(
            (overview.only_running, overview.images, overview.critical, overview.unscanned, overview.hidden),
            (only_running, coverage.images, coverage.matches, coverage.unscanned, coverage.hidden_running),
            "{user}"
        );
        assert!(!images.is_empty() && overview.worst.len() == images.len(), "{user}");
        assert!(overview.worst.iter().all(|it| it.workloads.is_empty() != only_running), "{user}");
    }
    assert!(node.scans.overview(&permissions("root"), InUseTracking::Stale).await.unwrap().may_lack_running);
}

#[tokio::test]
async fn the_overview_tells_only_a_viewer_how_many_images_it_omits() {
    let node = populated().await;
    let overview = async |user| node.scans.overview(&permissions(user), InUseTracking::Off).await.unwrap();
    let (all, viewed) = (overview("root").await, overview("viewer").await);
    assert!(viewed.hidden > 0 && viewed.images + viewed.hidden == all.images, "{viewed:?}");
    assert_eq!([all.hidden, overview("alice").await.hidden], [0, 0]);
}

#[tokio::test]
async fn the_overview_doubts_a_result_that_predates_the_current_database() {
    let node = Node::start().await;
    node.scanned(node.put("a/app:old", &image("a")).await, &[]).await;
    node.queue_for("1", node.database + 1).await;
    let overview = node.scans.overview(&permissions("root"), InUseTracking::Off).await.unwrap();
    assert_eq!((overview.critical, overview.unscanned, overview.incomplete), (0, 0, 1));
}

#[tokio::test]
async fn the_overview_counts_a_running_image_once_and_in_a_repository_that_has_its_result() {
    let node = Node::start().await;
    for name in ["a/aaa:1", "a/app:1", "a/zzz:1"] {
        node.put(name, &image("a")).await;
    }
    node.scanned(digest(&image("a")), &["CVE-1"]).await;
    node.run(digest(&image("a")), "Pod shop/web").await;
    let overview = node.scans.overview(&permissions("root"), InUseTracking::Fresh).await.unwrap();
    assert_eq!((overview.images, overview.critical, overview.hidden), (1, 1, 0), "{overview:?}");
    assert_eq!(overview.worst[0].name(), "a/aaa:1");
}

#[tokio::test]
async fn a_fix_for_one_of_two_packages_is_partial_with_and_without_the_filter() {
    let node = Node::start().await;
    let (digest, mut submission) = (node.put("a/app:1", &image("a")).await, node.submission(&["CVE-1"]));
    let findings = &mut submission.report.as_mut().unwrap().findings;
    let mut unfixed = findings[0].clone();
    (unfixed.package.name, unfixed.fixed_in) = ("vendored".to_owned(), None);
    findings.push(unfixed);
    node.scans.submit("worker", digest, submission).await.unwrap();
    for fixable in [false, true] {
        let query = SearchVulnerabilities { by_id: true, fixable, ..SearchVulnerabilities::default() };
        let mut lines = node.scans.search(permissions("root"), query, InUseTracking::Off).await.unwrap();
        let mut fixes = Vec::new();
        while let Some(line) = lines.recv().await {
            fixes.extend(line.vulnerability.map(|it| it.fix()));
        }
        assert_eq!(fixes, ["partial"]);
    }
    let (images, coverage) = search(&node, "root", json!({ "fixable": true, "package": "vendored" })).await;
    let text = coverage.sentences(false).join(" ");
    assert!(
        images.is_empty() && text.contains("without a fix are omitted") && !text.contains("No name"),
        "{text}"
    );
}

#[tokio::test]
async fn the_fixable_filter_keeps_the_doubts_of_a_search_without_matches() {
    let node = populated().await;
    for (mut query, doubt) in [
        (json!({ "id": "log4shell", "package": "log4shell" }), "nickname"),
        (json!({ "id": "CVE-2099-1" }), "may not know CVE-2099-1 yet"),
        (json!({ "package": "absent" }), "does not recognize"),
    ] {
        query["fixable"] = true.into();
        let text = search(&node, "root", query).await.1.sentences(false).join(" ");
        assert!(text.contains(doubt) && text.contains("without a fix are omitted"), "{text}");
    }
}
