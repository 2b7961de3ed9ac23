//! Backups and restores of a cluster that has lost blobs.

use std::fs;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::json;

use super::file;

/// A new node also verifies its replicas by itself. If that finds the corruption first, the scrub exits with 0.
async fn scrub(fixture: &TestCluster) -> Result<()> {
    let (code, out, err) = fixture.cluster.admin.run(&fixture.cluster.nodes[0].client, &["scrub"]).await?;
    ensure!(matches!(code, 0 | 1), "trow scrub exits with {code}: {out}{err}");
    Ok(())
}

/// Corrupts the only replica of the image's layer, and waits until the cluster has recorded it as lost.
async fn lose_layer(fixture: &TestCluster, image: &Image) -> Result<()> {
    fs::write(fixture.cluster.nodes[0].file_of(&image.blobs[1].0), vec![0; 10_000])?;
    scrub(fixture).await?;
    let is_lost = async || Ok(fixture.json("cluster status").await?["blobs"]["lost"] == 1);
    until("the layer is lost", WAIT_LIMIT, is_lost).await.map(drop)
}

async fn last_success(fixture: &TestCluster) -> Result<u64> {
    let metrics =
        reqwest::get(format!("http://{}/metrics", fixture.cluster.nodes[0].ops)).await?.text().await?;
    let value =
        metrics.lines().find_map(|line| line.strip_prefix("trow_backup_last_success_timestamp_seconds "));
    Ok(value.unwrap_or("no such metric").parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_copy_of_a_lost_blob_is_kept_restored_and_uploaded_again() {
    scenario("backup-last-copy", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let dir = temp.path().display();
        let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let image = old.push("shop", "1").await?;
        old.expect_exit(0, &format!("backup {dir}")).await?;
        lose_layer(&old, &image).await?;
        ensure!(old.json("lost list").await?["images"] == json!(["shop:1"]));
        old.expect_output(1, "cluster wait --for healthy --timeout 1s", "1 blob is lost").await?;

        let second = old.json(&format!("backup {dir} --keep 1")).await?;
        ensure!(second["complete"] == true && second["removed"][0].is_string(), "{second}");
        ensure!(file(temp.path(), &image.blobs[1].0).exists(), "the last copy was pruned");
        new.expect_output(0, &format!("restore {dir}"), "is restored").await?;
        new.pulls("shop", "1", &image).await?;

        let later = old.push("shop", "1").await?;
        old.expect_output(0, &format!("lost repair {dir}"), "Repaired 1 blob").await?;
        ensure!(old.nodes[0].head_blob("shop", &image.blobs[1].0).await?.status == 200);
        old.pulls("shop", "1", &later).await?;
        old.expect_exit(0, "cluster wait --for healthy").await?;
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_backup_exits_with_4_prunes_nothing_and_is_no_success() {
    scenario("backup-incomplete", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let dir = temp.path().display();
        let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let (intact, deleted) = (old.push("shop", "intact").await?, old.push("old", "1").await?);
        ensure!(last_success(&old).await? == 0);
        for _ in 0..2 {
            old.expect_exit(0, &format!("backup {dir}")).await?;
        }
        let succeeded_at = last_success(&old).await?;
        let status = old.json("cluster status").await?;
        ensure!(succeeded_at > 0 && status["last_backup_at"].is_string(), "{status}");
        old.expect_exit(0, "delete old:1 --purge").await?;
        let broken = old.push("shop", "broken").await?;
        lose_layer(&old, &broken).await?;

        let applied = old.json("cluster status").await?["last_backup_at"].clone();
        old.expect_output(4, &format!("backup {dir} --keep 1"), "is INCOMPLETE").await?;
        ensure!(file(temp.path(), &deleted.blobs[1].0).exists());
        old.expect_output(0, &format!("restore {dir} --check --backup 1"), "is intact").await?;
        ensure!(old.json("cluster status").await?["last_backup_at"] == applied);
        old.expect_output(4, &format!("restore {dir} --check"), &broken.blobs[1].0.to_string()).await?;
        old.expect_output(1, &format!("lost repair {dir}"), "shop:broken").await?;

        new.expect_output(4, &format!("restore {dir}"), "without 1 lost blob").await?;
        new.pulls("shop", "intact", &intact).await?;
        ensure!(new.json("lost list").await?["images"] == json!(["shop:broken"]));

        // Once no image needs the blob, backups are complete again.
        old.expect_exit(0, &format!("delete shop@{}", broken.digest)).await?;
        old.expect_output(0, &format!("backup {dir} --keep 1"), "Removed").await?;
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_ignores_a_full_quota_and_includes_a_deleted_repository() {
    scenario("backup-repair", LIMIT, async {
        let (temp, fixture) = (tempfile::tempdir()?, TestCluster::start(Plan::of(1)).await?);
        let (dir, rules) = (temp.path().join("backups"), temp.path().join("rules.yaml"));
        let (image, deleted) = (fixture.push("shop", "1").await?, fixture.push("old", "1").await?);
        fixture.expect_exit(0, &format!("backup {}", dir.display())).await?;
        fixture.expect_exit(0, "delete old").await?;
        fs::write(&rules, "{version: 1, limits: [{repos: ['**'], size: 1KiB}]}")?;
        fixture.expect_exit(0, &format!("retention set {}", rules.display())).await?;
        let is_full =
            async || Ok(Image::random(&[]).push(&fixture.nodes[0], "shop", "2").await?.status == 403);
        until("the quota is full", WAIT_LIMIT, is_full).await?;
        fs::write(fixture.cluster.nodes[0].file_of(&deleted.blobs[1].0), vec![0; 10_000])?;
        fs::write(fixture.cluster.nodes[0].file_of(&image.blobs[1].0), vec![0; 10_000])?;
        scrub(&fixture).await?;
        until("both are lost", WAIT_LIMIT, async || {
            Ok(fixture.json("cluster status").await?["blobs"]["lost"] == 2)
        })
        .await?;

        fixture.expect_output(0, &format!("lost repair {}", dir.display()), "Repaired 2 blobs").await?;
        fixture.expect_exit(0, "cluster wait --for healthy").await?;
        ensure!(fixture.nodes[0].tags("old").await?.status == 404, "the deleted repository is back");
        fixture.expect_exit(0, "undelete old").await?;
        fixture.pulls("shop", "1", &image).await?;
        fixture.pulls("old", "1", &deleted).await?;
        fixture.done()
    })
    .await;
}
