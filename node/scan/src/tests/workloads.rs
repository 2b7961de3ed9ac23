//! Which images count as running.

use trow_api_admin::types::scan::search::{Coverage, UnsearchedReason};
use trow_api_admission::ScanResults as _;
use trow_api_oci::cooldown::{Release, Sighting, TagHistory};
use trow_api_oci::records::Record as _;
use trow_raft_types::command::RunningImage;

use super::search::{names, search};
use super::*;

fn running() -> Value {
    json!({ "id": "CVE-1", "running": true })
}

fn unsearched(coverage: &Coverage) -> Vec<(&str, UnsearchedReason, usize)> {
    coverage.unsearched_running.iter().map(|it| (&*it.image, it.reason, it.workloads.len())).collect()
}

#[tokio::test]
async fn every_running_image_that_the_registry_lacks_is_counted_and_named() {
    let node = Node::start().await;
    // The same path and tag as a pushed image, or as a cached one, says nothing about what runs.
    node.scanned(node.put("a/app:1", &image("a")).await, &[]).await;
    node.scanned(node.put("f/example.com/db:1", &image("b")).await, &[]).await;
    node.add_workload("CronJob shop/a", "example.com/a/app:1", None, &[]).await;
    node.add_workload("Pod shop/db", "example.com/db:1", Some(Digest::sha256(b"other")), &[]).await;
    node.add_workload("Pod shop/odd", "NOT A NAME", Some(Digest::sha256(b"odd")), &[]).await;
    for n in 10..25 {
        node.add_workload(&format!("Pod shop/{n}"), &format!("example.com/x:{n}"), None, &[]).await;
    }
    let (_, coverage) = search(&node, "root", running()).await;
    assert_eq!((coverage.images, coverage.searched, coverage.unscanned), (18, 0, 18));
    let text = coverage.sentences(true).join("\n");
    for name in ["example.com/a/app:1", "example.com/db:1", "NOT A NAME", "example.com/x:24"] {
        assert!(text.contains(&format!("Not searched: {name} (not in this registry), used by ")), "{text}");
    }

    let (_, limited) = search(&node, "viewer", running()).await;
    assert_eq!((limited.hidden_running, limited.images), (17, 1));
    assert_eq!(search(&node, "alice", json!({ "id": "CVE-1" })).await.1.unscanned, 0);
}

#[tokio::test]
async fn an_interrupted_list_keeps_its_workloads_and_is_current_again_after_the_next_update() {
    use trow_api_oci::workloads::{interrupt, is_interrupted, running};
    let node = Node::start().await;
    node.add_workload("Pod shop/a", "example.com/a:1", None, &[]).await;
    interrupt(&node.metadata).await.unwrap();
    assert!(is_interrupted(&node.metadata.local()).unwrap());
    assert_eq!(running(&node.metadata.local()).unwrap().len(), 1);
    node.change_workloads(|_| ()).await;
    assert!(!is_interrupted(&node.metadata.local()).unwrap());
}

#[tokio::test]
async fn rollback_targets_and_earlier_digests_of_a_tag_are_not_running() {
    let node = Node::start().await;
    node.scanned(node.put("a/app:1", &image("old")).await, &["CVE-1"]).await;
    node.scanned(node.put("a/app:latest", &image("moved")).await, &["CVE-1"]).await;
    let fixed = node.put("a/app:latest", &image("fixed")).await;
    node.add_workload("OldReplicaSet shop/web", "trow.test/a/app:1", None, &[]).await;
    node.add_workload("Pod shop/api", "trow.test/a/app", Some(fixed), &[]).await;
    let (images, coverage) = search(&node, "root", running()).await;
    assert_eq!(
        (images.len(), coverage.images, &coverage.idle_matches[..]),
        (0, 1, &["a/app:1".to_owned()][..])
    );
    let (images, _) = search(&node, "root", json!({ "id": "CVE-1" })).await;
    assert_eq!(images[1].used_by().unwrap(), "not running (idle: OldReplicaSet shop/web)");
    assert!(
        node.inventory_at(u64::MAX).images.iter().any(|it| it.digest == images[1].digest && it.is_watched)
    );
}

#[tokio::test]
async fn a_template_is_resolved_like_a_pull_or_else_by_the_pods_with_its_image() {
    let node = Node::start().await;
    let mut digests = Vec::new();
    for name in ["f/docker.io/library/flink:cached", "a/app:pushed", "a/app:loaded", "a/nodeport:unlisted"] {
        digests.push(node.put(name, &image(name)).await);
        node.scanned(digest(&image(name)), &["CVE-1"]).await;
    }
    let config = image("a/app:loaded")["config"]["digest"].as_str().unwrap().parse().ok();
    node.add_workload("CronJob shop/cached", "flink:cached", None, &[]).await;
    node.add_workload("Pod shop/loaded", "trow.test/a/app:loaded", config, &[]).await;
    node.add_workload("Pod shop/copy", "example.com/copy:1", Some(digests[1]), &[]).await;
    node.add_workload("ReplicaSet shop/copy", "example.com/copy:1", None, &[]).await;
    node.add_workload("OldPod shop/unlisted", "localhost:30500/a/nodeport:unlisted", Some(digests[3]), &[])
        .await;
    node.add_workload("CronJob shop/unlisted", "localhost:30500/a/nodeport:unlisted", None, &[]).await;
    let (images, coverage) = search(&node, "root", running()).await;
    assert_eq!(
        (names(&images).join(" "), coverage.unscanned),
        ("loaded pushed unlisted cached".to_owned(), 0)
    );
    assert_eq!(images[1].workloads, ["Pod shop/copy", "ReplicaSet shop/copy"]);
}

#[tokio::test]
async fn another_platform_that_a_workload_runs_on_is_scanned_or_named() {
    let node = Node::start().await;
    let [amd, arm] = [node.put("a/app", &image("amd")).await, node.put("a/app", &image("arm")).await];
    let children =
        [(&image("amd"), "linux/amd64"), (&image("arm"), "linux/arm64"), (&image("z"), "linux/s390x")];
    let root = node.put("a/app:1", &index(&children)).await;
    node.scanned(amd, &[]).await;
    node.add_workload("Pod shop/web", "trow.test/a/app:1", Some(root), &["linux/amd64"]).await;
    let (_, coverage) = search(&node, "root", running()).await;
    assert_eq!((coverage.images, coverage.searched), (1, 1));
    assert_eq!(coverage.other_platform_images, ["a/app:1"]);

    node.add_workload("Pod shop/web", "trow.test/a/app:1", Some(root), &["linux/arm64", "linux/s390x"]).await;
    let (name, coverage) = (format!("a/app@{arm}"), search(&node, "root", running()).await.1);
    let expected = [
        ("a/app:1 for linux/s390x", UnsearchedReason::Missing, 1),
        (&*name, UnsearchedReason::NotScanned, 1),
    ];
    assert_eq!(unsearched(&coverage), expected);
    assert_eq!(node.queue().await, [arm]);
    node.scanned(arm, &["CVE-1"]).await;
    assert_eq!(search(&node, "root", running()).await.0[0].workloads, ["Pod shop/web"]);
}

#[tokio::test]
async fn all_workloads_of_an_image_are_listed_up_to_a_limit_that_is_reported() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1"]).await;
    node.run(digest, "Pod shop/web").await;
    for (count, has_more) in [(500, false), (50_000, true)] {
        let names = (1..count).map(|n| format!("Pod shop/web-{n}"));
        node.change_workloads(|all| all.values_mut().next().unwrap().running.extend(names)).await;
        let image = search(&node, "root", running()).await.0.remove(0);
        assert_eq!((image.workloads.len() < count, image.has_more_workloads), (has_more, has_more));
        assert!(has_more || image.used_by().unwrap().ends_with(" and 490 more"));
    }
}

#[tokio::test]
async fn until_the_leader_has_listed_the_workloads_a_search_uses_the_list_of_retention_and_says_so() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("a")).await;
    node.scanned(digest, &["CVE-1"]).await;
    let users = vec!["Pod shop/web".to_owned()];
    let set = vec![RunningImage { digest, via: String::new(), users, first_seen: 1, gone_since: None }];
    node.commit(Command::SetRunning { set, remove: Vec::new(), is_complete: true }).await;
    let (images, coverage) = search(&node, "root", running()).await;
    assert_eq!(images[0].workloads, ["Pod shop/web"]);
    assert!(coverage.sentences(true).contains(&"Images that Trow does not have are not covered.".to_owned()));
}

#[tokio::test]
async fn only_an_image_that_has_started_in_the_namespace_counts_as_a_replacement() {
    let node = Node::start().await;
    let [ran, other, named] = ["ran", "other", "named"].map(image);
    for manifest in [&ran, &other, &named] {
        node.put("a/app", manifest).await;
    }
    let started = node.put("a/app", &index(&[(&ran, "linux/amd64"), (&other, "linux/s390x")])).await;
    let rebuilt = node.put("a/app", &index(&[(&ran, "linux/amd64")])).await;
    let swapped = node.put("a/app", &index(&[(&other, "linux/amd64"), (&ran, "linux/s390x")])).await;
    assert!(node.scans.has_run("shop", started).await.unwrap_err().contains("retention.running"));

    node.run(started, "Pod shop/db-0").await;
    node.add_workload("Pod shop/pending", &format!("trow.test/a/app@{}", digest(&named)), None, &[]).await;
    for is_deleted in [false, true] {
        node.change_workloads(|all| all.retain(|_, _| !is_deleted)).await;
        for (image, expected) in [
            (started, true),
            (digest(&ran), true),
            (rebuilt, true),
            (swapped, false),
            (digest(&other), false),
            (digest(&named), false),
        ] {
            assert_eq!(node.scans.has_run("shop", image).await, Ok(expected), "{image}");
            assert_eq!(node.scans.has_run("sho", image).await, Ok(false));
        }
    }
    assert_eq!(search(&node, "root", running()).await.1.images, 0);
}

#[tokio::test]
async fn a_template_also_counts_for_the_digests_of_its_ended_pods_if_a_node_may_reuse_them() {
    let node = Node::start().await;
    let old = node.put("a/app:prod", &image("old")).await;
    node.scanned(old, &["CVE-1"]).await;
    let fixed = node.put("a/app:prod", &image("fixed")).await;
    node.add_workload("CronJob shop/report", "trow.test/a/app:prod", None, &[]).await;
    node.add_workload("OldPod shop/report-1", "trow.test/a/app:prod", Some(old), &[]).await;
    assert!(search(&node, "root", running()).await.0.is_empty());
    node.add_workload("ReplicaSet shop/web", "trow.test/a/app:prod", None, &[]).await;
    node.change_workloads(|all| {
        all.values_mut().next().unwrap().reusing = ["CronJob shop/report".into()].into()
    })
    .await;
    assert_eq!(search(&node, "root", running()).await.0[0].workloads, ["CronJob shop/report"]);
    node.change_workloads(|all| all.retain(|it, _| it.reported.is_none())).await;
    assert_eq!(search(&node, "root", running()).await.0[0].workloads, ["CronJob shop/report"]);
    node.add_workload("OldPod shop/report-2", "trow.test/a/app:prod", Some(fixed), &[]).await;
    assert!(search(&node, "root", running()).await.0.is_empty());
}

#[tokio::test]
async fn a_cached_tag_does_not_stand_for_a_template_whose_pods_pulled_something_else() {
    let node = Node::start().await;
    for (tag, ids, pod) in [("1", &["CVE-1"][..], "Pod shop/db"), ("2", &[], "OldPod shop/db")] {
        let name = format!("example.com/db:{tag}");
        node.scanned(node.put(&format!("f/{name}"), &image(tag)).await, ids).await;
        node.add_workload(&format!("Template shop/{tag}"), &name, None, &[]).await;
        node.add_workload(pod, &name, Some(Digest::sha256(b"newer")), &[]).await;
    }
    let (images, coverage) = search(&node, "root", running()).await;
    let expected = [
        ("example.com/db:1", UnsearchedReason::Missing, 2),
        ("example.com/db:2", UnsearchedReason::Missing, 1),
    ];
    assert_eq!((images.len(), unsearched(&coverage)), (0, expected.to_vec()));
}

#[tokio::test]
async fn a_volume_counts_for_every_digest_that_its_tag_has_had_since_the_pod_was_created() {
    let node = Node::start().await;
    node.scanned(node.put("a/app:1", &image("old")).await, &["CVE-1"]).await;
    node.put("a/app:1", &image("fixed")).await;
    node.add_workload("Pod shop/web", "trow.test/a/app:1", None, &[]).await;
    for (since, expected) in [(clock::now() - 60_000, 1), (clock::now(), 0)] {
        node.change_workloads(|all| all.values_mut().for_each(|users| users.mounted_since = Some(since)))
            .await;
        assert_eq!(search(&node, "root", running()).await.0.len(), expected);
    }
}

#[tokio::test]
async fn a_volume_keeps_its_digest_when_the_history_of_its_tag_no_longer_has_it() {
    let node = Node::start().await;
    let digest = node.put("a/app:1", &image("old")).await;
    node.scanned(digest, &["CVE-1"]).await;
    let row = RunningImage {
        digest,
        via: "a/app:1".to_owned(),
        users: Vec::new(),
        first_seen: 1,
        gone_since: None,
    };
    node.commit(Command::SetRunning { set: vec![row], remove: Vec::new(), is_complete: true }).await;
    for n in 0..=trow_raft_types::limits::TAG_HISTORY {
        node.put("a/app:1", &image(&n.to_string())).await;
    }
    node.add_workload("Pod shop/web", "trow.test/a/app:1", None, &[]).await;
    node.change_workloads(|all| all.values_mut().for_each(|users| users.mounted_since = Some(1))).await;
    assert_eq!(search(&node, "root", running()).await.0[0].digest, digest);
}

#[tokio::test]
async fn a_reported_platform_stands_for_its_index_only_if_the_tag_had_that_index_first() {
    let node = Node::start().await;
    let [ran, other] = ["ran", "other"].map(image);
    let started = node.put("a/app", &ran).await;
    node.put("a/app", &other).await;
    let pulled = node.put("a/app:1", &index(&[(&ran, "linux/amd64"), (&other, "")])).await;
    node.add_workload("Pod shop/db-0", "trow.test/a/app:1", Some(started), &[]).await;
    assert_eq!(node.scans.has_run("shop", pulled).await, Ok(true));
    let later = node.put("a/app:1", &index(&[(&other, "linux/amd64"), (&ran, "linux/amd64")])).await;
    node.add_workload("Pod shop/db-1", "trow.test/a/app:1", Some(started), &[]).await;
    assert_eq!(node.scans.has_run("shop", later).await, Ok(false));
}

#[tokio::test]
async fn a_template_counts_for_the_digest_that_the_release_age_of_its_namespace_selects() {
    let node = Node::start().await;
    let old = node.put("f/example.com/db", &image("old")).await;
    node.scanned(old, &["CVE-1"]).await;
    let (fixed, now) = (node.put("f/example.com/db:1", &image("fixed")).await, clock::now());
    let seen = |digest, replaced_at| Sighting { digest, last: now, replaced_at };
    let history =
        TagHistory { digests: vec![seen(fixed, None), seen(old, Some(now))], ..TagHistory::default() };
    let release = Release { first: Some(now - 7_200_000), last: now, ..Release::default() };
    let changes =
        vec![history.put("f/example.com/db 1", 0), release.put(&format!("f/example.com/db {old}"), 0)];
    node.commit(Command::ChangeRecords { changes, audit: None }).await;
    node.add_workload("CronJob shop/report", "example.com/db:1", None, &[]).await;
    for (namespace, expected) in [("other", 0), ("shop", 1)] {
        let policy = format!(
            "version: 1\ndefault: allow\nnamespaces: [{{ match: [{namespace}], minimumReleaseAge: 1h }}]"
        );
        node.commit(Command::SetPolicy { base: None, document: policy.into() }).await;
        assert_eq!(search(&node, "root", running()).await.0.len(), expected, "{namespace}");
    }
}

#[tokio::test]
async fn a_pod_that_pins_a_digest_does_not_stand_in_for_an_unknown_tag() {
    let node = Node::start().await;
    let digest = node.put("a/app", &image("a")).await;
    node.scanned(digest, &[]).await;
    node.add_workload("Pod shop/web", &format!("example.com/tool:1@{digest}"), Some(digest), &[]).await;
    node.add_workload("CronJob shop/report", "example.com/tool:1", None, &[]).await;
    let (_, coverage) = search(&node, "root", running()).await;
    assert_eq!(unsearched(&coverage), [("example.com/tool:1", UnsearchedReason::Missing, 1)]);
}
