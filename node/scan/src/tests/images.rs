//! Which manifests stand for an image.

use super::*;

#[tokio::test]
async fn an_index_stands_for_its_configured_platforms_or_else_its_first_linux_one() {
    let node = Node::start().await;
    let [a, b, c] = ["a", "b", "c"].map(image);
    let (attestation, absent) = (manifest(CONFIG, "application/vnd.in-toto+json", "d"), image("absent"));
    let nested = index(&[(&b, "linux/amd64"), (&c, "linux/arm64")]);
    for child in [&a, &b, &c, &attestation, &nested] {
        node.put("a/app", child).await;
    }
    for (children, expected) in [
        (vec![(&a, "linux/arm64"), (&b, "linux/amd64"), (&attestation, "unknown/unknown")], vec![&b]),
        (vec![(&a, "linux/amd64"), (&b, "Linux/x86_64"), (&c, "")], vec![&a, &b, &c]),
        (vec![(&a, "windows/amd64"), (&b, "linux/s390x"), (&c, "linux/arm64")], vec![&b]),
        (vec![(&absent, "linux/amd64"), (&c, "linux/arm64")], vec![&c]),
        (vec![(&nested, "")], vec![&b]),
        (vec![(&a, "windows/amd64")], vec![]),
        (vec![(&attestation, "linux/amd64"), (&a, "linux/amd64")], vec![]),
    ] {
        let root = node.put("a/app", &index(&children)).await;
        let parts = crate::image::parts(
            &node.metadata.local(),
            &repo("a/app"),
            root,
            &node.scans.parts.settings.platforms,
        );
        let found: Vec<Digest> = parts.unwrap().iter().map(|part| part.digest).collect();
        assert_eq!(found, Vec::from_iter(expected.into_iter().map(digest)), "{children:?}");
    }
}

#[tokio::test]
async fn artifacts_and_signatures_are_not_scanned_but_an_image_that_claims_to_be_one_is() {
    let node = Node::start().await;
    node.put("a/app:chart", &manifest("application/vnd.cncf.helm.config.v1+json", LAYER, "a")).await;
    node.put("a/app:cache", &manifest("application/vnd.buildkit.cacheconfig.v0", LAYER, "b")).await;
    node.put("a/app:sig", &manifest(CONFIG, "application/vnd.dev.cosign.simplesigning.v1+json", "c")).await;
    let mut disguised = image("d");
    disguised["artifactType"] = json!("application/spdx+json");
    let disguised = node.put("a/app:sbom", &disguised).await;
    assert_eq!(node.queue().await, [disguised]);
    assert!(matches!(node.image("alice", "a/app:chart", true).await, Err(ScanError::Invalid(_))));
}

#[tokio::test]
async fn an_index_is_scanned_only_once_every_selected_platform_is() {
    let node = Node::start().await;
    let [a, b] = [node.put("a/app", &image("a")).await, node.put("a/app", &image("b")).await];
    node.put("a/app:1", &index(&[(&image("a"), "linux/amd64"), (&image("b"), "")])).await;
    node.scanned(a, &[]).await;
    assert_eq!(node.image("alice", "a/app:1", false).await.unwrap().summary.to_string(), "not scanned");
    node.scanned(b, &["CVE-1"]).await;
    assert_eq!(node.image("alice", "a/app:1", false).await.unwrap().summary.to_string(), "1 critical");
}

#[tokio::test]
async fn an_upstream_cannot_reveal_the_result_of_a_private_manifest_by_listing_its_digest() {
    let node = Node::start().await;
    let private = node.put("b/secret", &image("a")).await;
    node.scanned(private, &["CVE-1"]).await;
    node.failed(private, "b/secret").await;
    let listing = node.put("f/example.com/app:1", &index(&[(&image("a"), "linux/amd64")])).await;
    let scan = node.image("alice", &format!("example.com/app@{listing}"), false).await.unwrap();
    assert!(!scan.summary.is_scanned && scan.findings.is_empty());
    assert!(!serde_json::to_string(&scan).unwrap().contains("b/secret"));
}

#[tokio::test]
async fn an_index_without_its_configured_platform_is_not_clean() {
    let node = Node::start().await;
    node.scanned(node.put("a/app", &image("a")).await, &[]).await;
    node.put("a/app:1", &index(&[(&image("absent"), "linux/amd64"), (&image("a"), "linux/arm64")])).await;
    let summary = node.image("alice", "a/app:1", false).await.unwrap().summary;
    assert_eq!(summary.to_string(), "unknown (a platform is missing)");
}

#[tokio::test]
async fn a_copy_of_a_manifest_gets_the_result_only_after_its_repository_has_delivered_the_blobs() {
    let node = Node::start().await;
    let private = node.put("b/secret:1", &image("a")).await;
    node.scanned(private, &["CVE-1"]).await;
    node.put("a/sparse:1", &image("a")).await;
    node.put("f/example.com/copy:1", &image("a")).await;
    let cached = format!("example.com/copy@{private}");
    for name in [&*cached, "a/sparse:1"] {
        assert!(node.image("alice", name, false).await.unwrap().findings.is_empty(), "{name}");
    }
    node.commit(Command::DeleteManifest { repo: repo("b/secret"), digest: private }).await;
    node.commit(Command::DeleteManifest { repo: repo("a/sparse"), digest: private }).await;
    assert!(node.image("alice", &cached, false).await.unwrap().findings.is_empty());
    node.scanned(private, &["CVE-1"]).await;
    assert_eq!(node.image("alice", &cached, false).await.unwrap().findings.len(), 1);
}

#[tokio::test]
async fn a_result_of_an_earlier_version_is_shared_only_with_repositories_that_already_had_the_manifest() {
    use trow_api_oci::records::Record as _;

    let node = Node::start().await;
    let digest = node.put("f/example.com/first:1", &image("a")).await;
    node.put("f/example.com/second:1", &image("a")).await;
    node.scans.submit("worker", digest, node.submission(&["CVE-1"])).await.unwrap();
    let key = digest.to_string();
    let mut stored = crate::records::ScanResult::get(&node.metadata.local(), &key).unwrap().unwrap();
    stored.value.scan.as_mut().unwrap().repo = None;
    node.commit(Command::ChangeRecords {
        changes: vec![stored.value.put(&key, stored.revision)],
        audit: None,
    })
    .await;
    let stored_at = clock::now();
    while clock::now() == stored_at {
        tokio::task::yield_now().await;
    }
    node.put("f/example.com/later:1", &image("a")).await;
    for ids in [&["CVE-1"][..], &["CVE-1", "CVE-2"]] {
        node.scans.submit("worker", digest, Submission { sbom: None, ..node.submission(ids) }).await.unwrap();
        for (name, expected) in [("first", ids.len()), ("second", ids.len()), ("later", 0)] {
            let scan = node.image("alice", &format!("example.com/{name}@{digest}"), false).await.unwrap();
            assert_eq!(scan.findings.len(), expected, "{name}");
        }
    }
}
