//! What counts towards a quota, and which pushes it rejects.

use reqwest::Method;
use serde_json::{Value, json};
use trow_api_policy::retention::usage::QuotaReport;

use crate::retention::{digest, set_retention};
use crate::support::{IMAGE, LAYER, Registry, descriptor, image};

async fn start() -> Registry {
    let registry = Registry::start().await;
    set_retention(&registry, "limits: [{repos: [team/**], size: 1000B}]").await;
    registry
}

/// Returns the referenced and the unreferenced bytes.
fn usage(registry: &Registry) -> (u64, u64) {
    let usage = QuotaReport::read(&registry.metadata.local()).unwrap().quotas.remove(0);
    (usage.used, usage.unreferenced)
}

/// Starts an upload, and returns the status with the error message.
async fn upload(registry: &Registry, repo: &str, query: &str) -> (u16, String) {
    let response =
        registry.request(Method::POST, &format!("/v2/{repo}/blobs/uploads/{query}")).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

#[tokio::test]
async fn the_blobs_of_a_rejected_push_do_not_block_a_smaller_one() {
    let registry = start().await;
    registry.push_image("team/app", "old", &"o".repeat(798)).await;
    let layers = ["a", "b", "c", "d"].map(|letter| letter.repeat(150));
    for layer in &layers {
        registry.push_blob("team/app", layer.as_bytes()).await;
    }
    let mut large: Value = image("");
    large["layers"] = json!(layers.map(|layer| descriptor(&layer, LAYER)));
    let rejected = registry.put_manifest("team/app", "large", IMAGE, &large.to_string()).await;
    assert_eq!(rejected.status(), 403);
    assert!(rejected.text().await.unwrap().contains("the image adds 600 B"));
    assert_eq!(usage(&registry), (800, 600));
    registry.push_image("team/app", "small", &"s".repeat(100)).await;
    assert_eq!(usage(&registry), (900, 600));
}

#[tokio::test]
async fn a_blob_that_does_not_fit_is_rejected_with_its_size() {
    let (registry, blob) = (start().await, "b".repeat(300));
    registry.push_image("team/app", "old", &"o".repeat(798)).await;
    let path = format!("/v2/team/app/blobs/uploads/?digest={}", digest(&blob));
    let response = registry.request(Method::POST, &path).body(blob).send().await.unwrap();
    assert_eq!(response.status(), 403);
    let why = response.text().await.unwrap();
    assert!(why.contains("800 B of 1000 B used") && why.contains("the blob needs 300 B"), "{why}");
}

#[tokio::test]
async fn blobs_without_a_manifest_have_their_own_limit() {
    let registry = start().await;
    for letter in ["a", "b"] {
        registry.push_blob("team/app", letter.repeat(500).as_bytes()).await;
    }
    let (status, why) = upload(&registry, "team/other", "").await;
    assert!(status == 403 && why.contains("unfinished pushes (1000 B)"), "{why}");
    assert_eq!(upload(&registry, "elsewhere", "").await.0, 202);
}

#[tokio::test]
async fn a_full_quota_accepts_copies_that_add_nothing() {
    let (registry, layer) = (start().await, "l".repeat(998));
    let text = registry.push_image("team/dev", "v1", &layer).await;
    registry.push_blob("elsewhere", b"new").await;
    // On a busy machine, a push does not wait for the usage to be computed.
    let is_full = async { while upload(&registry, "team/prod", "").await.0 != 403 {} };
    tokio::time::timeout(crate::support::BOUND, is_full).await.unwrap();
    let mount = |content: &str, from: &str| format!("?mount={}&from={from}", digest(content));
    for (query, status) in
        [(String::new(), 403), (mount("new", "elsewhere"), 403), (mount(&layer, "nowhere"), 403)]
    {
        assert_eq!(upload(&registry, "team/prod", &query).await.0, status, "{query}");
    }
    for content in [layer.as_str(), "{}"] {
        assert_eq!(upload(&registry, "team/prod", &mount(content, "team/dev")).await.0, 201);
    }
    assert_eq!(usage(&registry), (1000, 0));
    assert_eq!(registry.put_manifest("team/prod", "v1", IMAGE, &text).await.status(), 201);
}

#[tokio::test]
async fn a_head_of_a_deleted_layer_does_not_count_it_again() {
    let registry = start().await;
    let text = registry.push_image("team/app", "v1", "layer").await;
    assert_eq!(registry.delete(&format!("/v2/team/app/manifests/{}", digest(&text))).await.status(), 202);
    assert_eq!(usage(&registry), (0, 0));
    assert_eq!(registry.head(&format!("/v2/team/app/blobs/{}", digest("layer"))).await.status(), 200);
    assert_eq!(usage(&registry), (0, 5));
}
