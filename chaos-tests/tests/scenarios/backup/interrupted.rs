//! Interrupted backups and restores, and corrupt backups.

use std::fs;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};

use super::{file, held_up};

/// Many more than are sent at once, so that halfway some are done and some are not begun.
const LAYERS: usize = 32;
const SIZE: u64 = 50_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_runs_go_on_and_what_is_half_done_is_not_used() {
    scenario("backup-interrupted", LIMIT, interrupted()).await;
}

async fn interrupted() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let (backup, restore) =
        (format!("backup {}", temp.path().display()), format!("restore {}", temp.path().display()));
    let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
    new.expect_output(1, &restore, "no backup found in").await?;
    old.push("shop", "small").await?;
    let policy = old.cluster.root().join("policy.yaml");
    fs::write(&policy, "version: 1\nmode: enforce\ndefault: deny\n")?;
    old.expect_exit(0, &format!("policy set {}", policy.display())).await?;
    old.expect_exit(0, &backup).await?;
    let big = Image::random(&[SIZE; LAYERS]);
    big.push(&old.nodes[0], "shop", "big").await?;

    held_up(&old, &backup, 4000).await?.0.kill().await?;
    new.expect_output(1, &restore, "was interrupted or is still running").await?;
    new.expect_output(0, &format!("{restore} --check --backup 1"), "is intact: 1 repository, 1 tag").await?;
    old.expect_output(0, "gc release-hold --dry-run", "expires in").await?;
    old.expect_output(1, "gc run --now", "a backup is running").await?;
    old.expect_output(0, "gc release-hold", "Released the hold").await?;
    old.expect_exit(0, "gc run --now").await?;
    let rest = old.json(&backup).await?;
    ensure!(
        rest["copied"]["blobs"].as_u64().is_some_and(|blobs| (1..LAYERS as u64).contains(&blobs)),
        "{rest}"
    );

    held_up(&new, &restore, LAYERS as u64 * SIZE / 2).await?.0.kill().await?;
    ensure!(new.nodes[0].manifest("shop", "big").await?.status == 404, "a tag is there before its content");
    let refused = Image::random(&[]).push(&new.nodes[0], "other", "1").await?;
    ensure!(refused.status == 503 && refused.to_string().contains("being restored"), "{refused}");
    new.expect_output(0, "cluster status", "trow restore --cancel").await?;
    for condition in ["healthy", "settled"] {
        new.expect_output(1, &format!("cluster wait --for {condition} --timeout 1s"), "being restored")
            .await?;
    }
    new.expect_output(1, "policy test nginx", "denied").await?;
    new.expect_exit(0, "restore --cancel").await?;
    new.expect_exit(0, "cache pin nginx:1").await?;
    new.expect_output(0, &format!("{restore} --yes"), "is restored").await?;
    new.pulls("shop", "big", &big).await?;
    new.push("other", "1").await?;
    old.done()?;
    new.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_backup_is_refused_mended_or_restored_without_the_damage() {
    scenario("backup-damaged", LIMIT, damaged()).await;
}

async fn damaged() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let (backup, restore) =
        (format!("backup {}", temp.path().display()), format!("restore {}", temp.path().display()));
    let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
    let (whole, rotten) = (old.push("shop", "whole").await?, old.push("shop", "rotten").await?);
    let (layer, rot) = (rotten.blobs[1].0, vec![0; 10_000]);
    let first = old.json(&backup).await?;

    let metadata = file(temp.path(), &serde_json::from_value(first["metadata"]["digest"].clone())?);
    let rows = fs::read(&metadata)?;
    fs::write(&metadata, &rows[..rows.len() - 1])?;
    new.expect_output(
        1,
        &format!("{restore} --without-damaged"),
        &format!("{} is corrupt", metadata.display()),
    )
    .await?;
    fs::write(&metadata, rows)?;

    fs::write(file(temp.path(), &layer), &rot)?;
    new.expect_output(1, &restore, &format!("{} is corrupt", layer.hex())).await?;
    ensure!(
        new.json("cluster status").await?["blobs"]["durable"] == 0,
        "a refused restore changed the cluster"
    );
    fs::write(temp.path().join("index.json"), "rot")?;
    ensure!(old.json(&format!("{backup} --verify")).await?["copied"]["blobs"] == 1);
    new.expect_exit(0, &format!("{restore} --check")).await?;

    fs::write(file(temp.path(), &layer), &rot)?;
    new.expect_output(4, &format!("{restore} --without-damaged"), "without 1 corrupt blob").await?;
    new.pulls("shop", "whole", &whole).await?;
    ensure!(new.nodes[0].head_blob("shop", &layer).await?.status == 404);
    rotten.push(&new.nodes[0], "shop", "rotten").await?;
    new.pulls("shop", "rotten", &rotten).await?;
    old.done()?;
    new.done()
}
