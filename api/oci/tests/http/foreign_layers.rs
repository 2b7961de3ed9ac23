//! A layer with `urls` or of a foreign type is optional, and is used like any other if it is pushed.

use serde_json::{Value, json};
use trow_raft_types::Command;

use crate::retention::{apply, digest, pass, put};
use crate::support::{Registry, image};

fn foreign_images(layer: &str) -> [Value; 3] {
    let mut images = [image(layer), image(layer), image(layer)];
    images[0]["layers"][0]["urls"] = json!(["https://layers.invalid/1"]);
    images[1]["layers"][0]["mediaType"] = json!("application/vnd.docker.image.rootfs.foreign.diff.tar.gzip");
    images[2]["layers"][0]["mediaType"] = json!("application/vnd.oci.image.layer.nondistributable.v1.tar");
    images
}

async fn collect(registry: &Registry, layer: &str) {
    pass(registry, 2).await;
    let (links, blobs) = (vec![("app".parse().unwrap(), digest(layer))], vec![digest(layer)]);
    apply(registry, Command::Reclaim { links, blobs, before: u64::MAX }).await;
}

async fn status(registry: &Registry, layer: &str) -> u16 {
    registry.get(&format!("/v2/app/blobs/{}", digest(layer))).await.status().as_u16()
}

#[tokio::test]
async fn a_foreign_layer_is_kept_whenever_and_however_it_arrives() {
    let registry = Registry::start().await;
    registry.push_blob("app", b"{}").await;
    for (kind, arrival) in
        (0..3).flat_map(|kind| ["before", "after", "mounted"].map(|arrival| (kind, arrival)))
    {
        let layer = format!("{kind} {arrival}");
        if arrival == "before" {
            registry.push_blob("app", layer.as_bytes()).await;
        }
        put(&registry, None, &foreign_images(&layer)[kind]).await;
        if arrival == "after" {
            registry.push_blob("app", layer.as_bytes()).await;
        } else if arrival == "mounted" {
            let digest = registry.push_blob("base", layer.as_bytes()).await;
            let mount = format!("/v2/app/blobs/uploads/?mount={digest}&from=base");
            assert_eq!(registry.request(reqwest::Method::POST, &mount).send().await.unwrap().status(), 201);
        }
        collect(&registry, &layer).await;
        assert!(
            registry.delete(&format!("/v2/app/blobs/{}", digest(&layer))).await.status().is_client_error()
        );
        assert_eq!(status(&registry, &layer).await, 200, "{layer}");
    }
}

#[tokio::test]
async fn undelete_restores_a_foreign_layer_only_if_the_repository_had_it() {
    let registry = Registry::start().await;
    registry.push_blob("app", b"{}").await;
    for (layer, pushed_to, expected) in [("own", "app", 200), ("private", "other", 404)] {
        registry.push_blob(pushed_to, layer.as_bytes()).await;
        let manifest = digest(&put(&registry, None, &foreign_images(layer)[0]).await);
        assert_eq!(registry.delete(&format!("/v2/app/manifests/{manifest}")).await.status(), 202);
        collect(&registry, layer).await;
        assert_eq!(status(&registry, layer).await, 404);
        let repo = "app".parse().unwrap();
        apply(&registry, Command::Restore { repo, manifests: vec![manifest], tags: Vec::new() }).await;
        assert_eq!(status(&registry, layer).await, expected, "{layer}");
    }
}
