//! Deleted images can be restored, unless their undo history was discarded or they were purged.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::MANIFEST;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use serde_json::json;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_moved_or_deleted_is_put_back_until_it_is_given_up() {
    scenario("undo", LIMIT, undo()).await;
}

async fn undo() -> Result<()> {
    let fixture = TestCluster::start(Plan::of(3)).await?;
    let (good, bad) = (fixture.push("shop", "latest").await?, fixture.push("shop", "latest").await?);
    fixture.expect_output(0, "gc status", "9.8 KiB are used by 1 untagged manifest").await?;
    fixture.expect_exit(0, &format!("delete shop@{}", good.digest)).await?;
    fixture.expect_output(0, "tag restore shop:latest", &good.digest.to_string()).await?;
    fixture.pulls("shop", "latest", &good).await?;

    let signed = format!("sha256-{}.sig", good.digest.hex());
    let signature = fixture.push("shop", &signed).await?;
    fixture.expect_output(0, "delete shop --dry-run", "2 tags and 3 manifests would").await?;
    fixture.expect_output(0, "delete shop", "deleted 2 tags and 3 manifests").await?;
    for node in &fixture.nodes {
        ensure!(node.tags("shop").await?.status == 404, "the repository is still there");
    }
    fixture.expect_output(0, "gc run", "nothing to collect").await?;
    fixture.expect_output(0, "tag history shop:latest", "deleted").await?;
    ensure!(fixture.json("tag history shop:latest").await?[1]["digest"] == bad.digest.to_string());
    fixture.expect_output(0, &format!("undelete shop@{}", good.digest), "2 tags and 2 manifests").await?;
    fixture.pulls("shop", "latest", &good).await?;
    fixture.pulls("shop", &signed, &signature).await?;

    fixture.expect_exit(0, "delete shop").await?;
    let newer = fixture.push("shop", "latest").await?;
    fixture.expect_output(0, "undelete shop", "1 tag and 3 manifests").await?;
    fixture.pulls("shop", "latest", &newer).await?;

    // A client is told that the blobs of one of them are there, and so does not push them.
    for image in [&good, &bad] {
        fixture.expect_exit(0, &format!("delete shop@{}", image.digest)).await?;
    }
    for (digest, _) in &good.blobs {
        ensure!(fixture.nodes[0].head_blob("shop", digest).await?.status == 200);
    }
    fixture.expect_output(0, "gc run --now --dry-run", "2 blobs (9.8 KiB) would be collected").await?;
    fixture.expect_output(0, "gc run --now", "collected 2 blobs").await?;
    fixture.until_gone(&bad).await?;
    fixture.expect_output(1, "undelete shop", "nothing to restore for shop").await?;
    fixture.nodes[0]
        .put_manifest("shop", "again", chaos_tests::image::MANIFEST, good.manifest.clone())
        .await?;
    fixture.pulls("shop", "again", &good).await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_succeeds_only_when_no_member_has_the_files() {
    scenario("purge", LIMIT, purge()).await;
}

async fn purge() -> Result<()> {
    let mut fixture = TestCluster::start(Plan::of(3)).await?;
    let (secret, other) = (fixture.push("shop", "leak").await?, fixture.push("shop", "other").await?);
    secret.push(&fixture.nodes[0], "copy", "1").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.expect_output(1, "delete shop:leak --purge", "copy:1").await?;
    fixture.pulls("shop", "leak", &secret).await?;
    fixture
        .expect_output(0, "delete shop:leak --purge --with-shared", "2 manifests and 2 blobs were purged")
        .await?;
    ensure!(fixture.files(&secret) == 0, "files are left");
    fixture.expect_exit(1, "undelete shop").await?;
    fixture.expect_exit(1, "tag restore shop:leak").await?;

    fixture.cluster.nodes[2].kill();
    fixture.cluster.leader(WAIT_LIMIT).await?;
    fixture.expect_exit(0, "delete shop:other").await?;
    fixture.expect_output(1, "delete shop:other --purge --timeout 1s", "n3").await?;
    ensure!(fixture.cluster.nodes[2].stored_blobs().len() == 2);
    fixture.cluster.nodes[2].start()?;
    fixture.cluster.nodes[2].ready(WAIT_LIMIT).await?;
    ensure!(fixture.cluster.nodes[2].stored_blobs().is_empty(), "it is ready with purged files");
    fixture.until_gone(&other).await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signatures_in_another_repository_are_restored_unless_they_were_revoked_before() {
    scenario("undo-detached", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        for undo in ["undelete shop", "undelete shop:1", "tag restore shop:1"] {
            let image = fixture.push("shop", "1").await?;
            let [signed, revoked] =
                ["sig", "att"].map(|kind| format!("sha256-{}.{kind}", image.digest.hex()));
            let signature = fixture.push("signatures", &signed).await?;
            fixture.push("signatures", &revoked).await?;
            fixture.expect_exit(0, &format!("delete signatures:{revoked}")).await?;
            fixture.expect_exit(0, &format!("delete shop@{}", image.digest)).await?;
            fixture.expect_exit(0, "delete signatures").await?;
            ensure!(image.push(&fixture.nodes[0], "pushed-later", "1").await?.status == 201);
            let planned = fixture.json("undelete shop --dry-run").await?;
            ensure!(planned["attachments"] == json!([format!("signatures:{signed}")]), "{planned}");

            fixture.expect_exit(0, undo).await?;
            fixture.pulls("signatures", &signed, &signature).await?;
            ensure!(fixture.nodes[0].manifest("signatures", &revoked).await?.status == 404, "{undo}");
        }
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_platform_that_an_index_lists_needs_force() {
    scenario("undo-platform", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        let image = fixture.push("shop", "amd64").await?;
        let platform = json!({"mediaType": MANIFEST, "digest": image.digest, "size": image.manifest.len()});
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [platform]}).to_string();
        ensure!(fixture.nodes[0].put_manifest("shop", "1", INDEX, index.into()).await?.status == 201);
        ensure!(!fixture.expect_exit(0, "delete shop:amd64").await?.contains("warning"));
        fixture
            .expect_output(1, &format!("delete shop@{}", image.digest), "(shop:1) lists this manifest")
            .await?;
        fixture.expect_exit(0, &format!("delete shop@{} --force", image.digest)).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undeleting_one_copy_does_not_restore_the_signatures_of_another() {
    scenario("undo-other-copy", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        for (stored_in, deletes) in [
            ("prod", &["prod:SIGNATURE"][..]),
            ("prod", &["prod@IMAGE", "prod:SIGNATURE"]),
            ("signatures", &["signatures:SIGNATURE"]),
            ("signatures", &["signatures:SIGNATURE", "prod@IMAGE"]),
        ] {
            let image = fixture.push("ci", "1").await?;
            ensure!(image.push(&fixture.nodes[0], "prod", "1").await?.status == 201);
            let signed = format!("sha256-{}.sig", image.digest.hex());
            fixture.push(stored_in, &signed).await?;
            for name in ["ci@IMAGE"].iter().chain(deletes) {
                let name = name.replace("IMAGE", &image.digest.to_string()).replace("SIGNATURE", &signed);
                fixture.expect_exit(0, &format!("delete {name}")).await?;
            }
            fixture.expect_exit(0, "undelete ci").await?;
            ensure!(fixture.nodes[0].manifest(stored_in, &signed).await?.status == 404, "{deletes:?}");
        }
        fixture.done()
    })
    .await;
}
