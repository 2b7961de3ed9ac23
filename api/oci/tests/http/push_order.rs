//! `unless.newest` counts images, in the order of their pushes.

use reqwest::Method;
use trow_raft_types::Command;

use crate::retention::{apply, digest, due, index, put};
use crate::support::{IMAGE, Registry, header, image};

fn newest(registry: &Registry, count: usize) -> Vec<String> {
    due(registry, &format!("delete: [{{repos: [app], tags: ['*'], unless: {{newest: {count}}}}}]"), 0)
}

/// Pushes a copy with this `Trow-Push-Order`, and returns the status.
async fn copy(registry: &Registry, tag: &str, order: &str) -> u16 {
    registry.push_blob("app", b"{}").await;
    registry.push_blob("app", format!("{tag:100}").as_bytes()).await;
    let request = registry.request(Method::PUT, &format!("/v2/app/manifests/{tag}"));
    let request = request.header("content-type", IMAGE).header("trow-push-order", order);
    request.body(image(&format!("{tag:100}")).to_string()).send().await.unwrap().status().as_u16()
}

#[tokio::test]
async fn an_image_counts_once_whatever_its_tags_platforms_and_signatures() {
    let registry = Registry::start().await;
    for build in ["1", "2", "3"] {
        let amd64 = registry.push_image("app", &format!("{build}-amd64"), &format!("{build} amd64")).await;
        let arm64 = registry.push_image("app", &format!("{build}-arm64"), &format!("{build} arm64")).await;
        for tag in [build, &format!("{build}-commit")] {
            put(&registry, Some(tag), &index(&[&amd64, &arm64])).await;
        }
    }
    let orphan = format!("sha256-{}.sig", digest("a deleted image").hex());
    registry.push_image("app", &orphan, "signature").await;
    assert_eq!(newest(&registry, 2), ["1", "1-amd64", "1-arm64", "1-commit"]);
}

#[tokio::test]
async fn copies_keep_the_order_of_their_source_and_do_not_displace_pushes() {
    let registry = Registry::start().await;
    registry.push_image("app", "early", "early").await;
    for position in [3, 1, 4, 2] {
        assert_eq!(
            copy(&registry, &format!("v{position}"), &format!("00000000000000aa.{position}")).await,
            201
        );
    }
    assert_eq!(newest(&registry, 2), ["v1", "v2"]);
    assert_eq!(due(&registry, "delete: [{repos: [app], tags: [v*], unless: {size: 250B}}]", 1), ["v1", "v2"]);
    assert!(due(&registry, "delete: [{repos: [app], tags: [v*], unless: {pushed: 1d}}]", 0).is_empty());
    registry.push_image("app", "late", "late").await;
    assert_eq!(newest(&registry, 2), ["v1", "v2", "v3"]);

    let request = registry.request(Method::HEAD, "/v2/app/manifests/v3").header("trow-want-push-order", "1");
    assert_eq!(header(&request.send().await.unwrap(), "trow-push-order"), "00000000000000aa.3");
    assert_eq!(copy(&registry, "bad", "yesterday").await, 400);
}

#[tokio::test]
async fn copies_of_unknown_order_tie_until_a_later_batch_or_push_displaces_them() {
    let registry = Registry::start().await;
    for tag in ["a", "b", "c"] {
        copy(&registry, tag, "00000000000000ff.0").await;
    }
    assert!(newest(&registry, 1).is_empty());
    assert!(due(&registry, "delete: [{repos: [app], tags: ['*'], unless: {size: 150B}}]", 1).is_empty());
    copy(&registry, "d", "0000000000000001.0").await;
    assert_eq!(newest(&registry, 1), ["a", "b", "c"]);
    assert!(newest(&registry, 2).is_empty());
    registry.push_image("app", "e", "e").await;
    assert_eq!(newest(&registry, 2), ["a", "b", "c"]);
}

#[tokio::test]
async fn an_undeleted_untagged_manifest_keeps_its_place() {
    let registry = Registry::start().await;
    let [old, new] = ["old", "new"].map(|layer| digest(&image(layer).to_string()));
    registry.push_image("app", &old.to_string(), "old").await;
    registry.push_image("app", &new.to_string(), "new").await;
    assert_eq!(registry.delete(&format!("/v2/app/manifests/{old}")).await.status(), 202);
    apply(
        &registry,
        Command::Restore { repo: "app".parse().unwrap(), manifests: vec![old], tags: Vec::new() },
    )
    .await;
    assert_eq!(
        due(&registry, "delete: [{repos: [app], untagged: true, unless: {newest: 1}}]", 0),
        [old.to_string()]
    );
}
