//! A deletion never breaks an index, or replaces a tag that it may not delete.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trow_api_oci::Settings;
use trow_api_spec::image::incomplete::missing_manifests;
use trow_raft_types::{Command, Outcome, Rejection};

use crate::retention::{apply, digest, index, put};
use crate::support::{CONFIG, IMAGE, INDEX, LAYER, Registry, descriptor, image, problem};

async fn delete(registry: &Registry, manifest: &str) -> u16 {
    registry.delete(&format!("/v2/app/manifests/{}", digest(manifest))).await.status().as_u16()
}

async fn force(registry: &Registry, manifest: &str) {
    let repo = "app".parse().unwrap();
    apply(registry, Command::DeleteMany { repo, manifests: vec![digest(manifest)], links: Vec::new() }).await;
}

fn missing(registry: &Registry, allows_sparse: bool) -> Vec<trow_raft_types::Digest> {
    missing_manifests(&registry.metadata.local(), allows_sparse)
        .unwrap()
        .iter()
        .map(|one| one.digest)
        .collect()
}

#[tokio::test]
async fn a_manifest_is_deleted_only_after_every_index_that_lists_it() {
    let registry = Registry::start().await;
    let platform = registry.push_image("app", "1.0-amd64", "layer").await;
    let inner = put(&registry, None, &index(&[&platform])).await;
    let outer = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(&inner, INDEX)] });
    let outer = put(&registry, Some("1.0"), &outer).await;

    let rejected = registry.delete(&format!("/v2/app/manifests/{}", digest(&platform))).await;
    assert_eq!(rejected.status(), 405);
    let message = rejected.text().await.unwrap();
    assert!(message.contains(&format!("app@{} (app:1.0)", digest(&inner))), "{message}");
    assert_eq!(delete(&registry, &inner).await, 405);
    assert_eq!(registry.delete("/v2/app/manifests/1.0-amd64").await.status(), 202);

    assert_eq!(delete(&registry, &outer).await, 202);
    assert_eq!(delete(&registry, &platform).await, 405, "an untagged index is pulled by digest");
    assert_eq!(delete(&registry, &inner).await, 202);
    assert_eq!(delete(&registry, &platform).await, 202);
}

#[tokio::test]
async fn a_deletion_that_races_with_the_push_of_an_index_is_rejected_when_it_is_applied() {
    let registry = Registry::start().await;
    let platform = registry.push_image("app", "amd64", "layer").await;
    put(&registry, Some("1.0"), &index(&[&platform])).await;
    let deletion = Command::DeleteManifest { repo: "app".parse().unwrap(), digest: digest(&platform) };
    let applied = registry.metadata.propose("test", deletion).await.unwrap();
    assert_eq!(applied.outcome, Outcome::Rejected(Rejection::InUse));
}

#[tokio::test]
async fn neither_the_current_nor_a_previous_list_of_referrers_protects_one_or_counts_as_incomplete() {
    let registry = Registry::start().await;
    let subject = registry.push_image("app", "v1", "layer").await;
    let tag = format!("sha256-{}", digest(&subject).hex());
    let mut entries = Vec::new();
    let mut referrers = Vec::new();
    for name in ["first", "second"] {
        let mut referrer = image("layer");
        referrer["subject"] = descriptor(&subject, IMAGE);
        referrer["annotations"] = json!({ "name": name });
        let referrer = put(&registry, None, &referrer).await;
        let mut entry = descriptor(&referrer, IMAGE);
        entry["artifactType"] = CONFIG.into();
        entries.push(entry);
        put(&registry, Some(&tag), &json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": entries }))
            .await;
        referrers.push(referrer);
    }
    for referrer in &referrers {
        assert_eq!(delete(&registry, referrer).await, 202);
    }
    assert_eq!(missing(&registry, false), []);
}

#[tokio::test]
async fn an_index_that_is_tagged_with_its_own_digest_is_not_a_list_of_referrers() {
    let registry = Registry::start().await;
    let platform = registry.push_image("app", "amd64", "layer").await;
    let mirrored = index(&[&platform]);
    put(&registry, Some(&format!("sha256-{}", digest(&mirrored.to_string()).hex())), &mirrored).await;
    assert_eq!(delete(&registry, &platform).await, 405);
}

#[tokio::test]
async fn a_deleted_platform_is_missing_but_not_one_that_was_never_pushed() {
    let registry = Registry::with(Settings { sparse: true, ..Settings::default() }).await;
    let platform = registry.push_image("app", "amd64", "layer").await;
    let other = registry.push_image("app", "arm64", "other layer").await;
    let complete = put(&registry, Some("complete"), &index(&[&platform])).await;
    put(&registry, Some("sparse"), &index(&[&other, &image("never pushed").to_string()])).await;
    for allows_sparse in [true, false] {
        assert_eq!(missing(&registry, allows_sparse), []);
    }
    force(&registry, &platform).await;
    force(&registry, &other).await;
    // Neither undoing the deletion of an index nor pushing it again forgets the loss.
    force(&registry, &complete).await;
    let (repo, manifests) = ("app".parse().unwrap(), vec![digest(&complete)]);
    apply(&registry, Command::Restore { repo, manifests, tags: Vec::new() }).await;
    put(&registry, Some("again"), &index(&[&platform])).await;
    for allows_sparse in [true, false] {
        let found = BTreeSet::from_iter(missing(&registry, allows_sparse));
        assert_eq!(found, [digest(&platform), digest(&other)].into());
    }
}

/// Pushes the blobs of regctl's placeholder, and returns its manifest.
async fn placeholder(registry: &Registry) -> Value {
    let config = r#"{"config":{"Labels":{"delete-tag":"v1"}}}"#;
    registry.push_blob("app", config.as_bytes()).await;
    let layers = [descriptor("{}", LAYER)];
    json!({ "schemaVersion": 2, "mediaType": IMAGE, "config": descriptor(config, CONFIG), "layers": layers })
}

#[tokio::test]
async fn regctls_placeholder_needs_the_permission_to_delete_but_an_empty_artifact_does_not() {
    let registry = Registry::start().await;
    let original = registry.push_image("app", "v1", "layer").await;
    let mut manifest = placeholder(&registry).await;
    let pushed = registry.put_manifest("app", "v1", IMAGE, &manifest.to_string()).await;
    assert_eq!(problem(pushed).await, (403, "DENIED".to_owned()));
    assert_eq!(registry.get("/v2/app/manifests/v1").await.text().await.unwrap(), original);

    manifest["layers"][0]["mediaType"] = "application/vnd.oci.empty.v1+json".into();
    put(&registry, Some("v1"), &manifest).await;
}
