//! Pruning deletes only what the cluster is known to have deleted, or what has been unknown for `gc.grace`.

use std::fs;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use super::file;

/// Writes a backup that the cluster then forgets, because its volume is restored. Returns the backup and its only image.
async fn rolled_back(fixture: &mut TestCluster, backup: &str) -> Result<(Value, Image)> {
    fixture.cluster.nodes[0].snapshot_volume()?;
    let image = fixture.push("shop", "lost").await?;
    let report = fixture.json(backup).await?;
    fixture.cluster.nodes[0].restore_volume()?;
    fixture.cluster.start_all().await?;
    Ok((report, image))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_the_cluster_does_not_continue_and_an_unknown_file_outlast_the_grace() {
    scenario("backup-pruning", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let dir = temp.path().display();
        let mut fixture = TestCluster::start(Plan::of(1)).await?;
        let kept = fixture.push("shop", "1").await?;
        let first = fixture.json(&format!("backup {dir}")).await?;
        let (second, only_in_second) = rolled_back(&mut fixture, &format!("backup {dir}")).await?;
        let unknown = file(temp.path(), &Digest::sha256(b"unknown"));
        fs::write(&unknown, "unknown")?;
        let without_evidence = [unknown, file(temp.path(), &only_in_second.blobs[1].0)];

        let third = fixture.json(&format!("backup {dir} --keep 1")).await?;
        let pruned = (&third["removed"], &third["retained"], &third["unknown_files"]);
        ensure!(pruned == (&json!([first["name"]]), &json!([second["name"]]), &json!(1)), "{third}");
        fixture.expect_exit(0, &format!("backup {dir} --keep 1")).await?;
        ensure!(without_evidence.iter().all(|path| path.exists()));
        fixture.expect_output(0, &format!("restore {dir} --check --backup 2"), "is intact").await?;

        fixture.cluster.nodes[0].kill();
        fixture.cluster.nodes[0].env.push(("TROW_GC_GRACE".to_owned(), "1s".to_owned()));
        fixture.cluster.start_all().await?;
        until("both are deleted", WAIT_LIMIT, async || {
            fixture.expect_exit(0, &format!("backup {dir} --keep 1")).await?;
            Ok(!without_evidence.iter().any(|path| path.exists()))
        })
        .await?;
        ensure!(file(temp.path(), &kept.blobs[1].0).exists());
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_backup_keeps_the_files_that_it_may_need() {
    scenario("backup-unreadable", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let dir = temp.path().display();
        let fixture = TestCluster::start(Plan::of(1)).await?;
        fixture.push("shop", "1").await?;
        let first = fixture.json(&format!("backup {dir}")).await?;
        let second = fixture.json(&format!("backup {dir}")).await?;
        let metadata = file(temp.path(), &serde_json::from_value(second["metadata"]["digest"].clone())?);
        let intact = fs::read(&metadata)?;
        fs::write(&metadata, &intact[1..])?;
        fixture.expect_exit(0, "delete shop:1 --purge").await?;

        let next = fixture.json(&format!("backup {dir} --keep 1")).await?;
        ensure!(
            next["removed"] == json!([first["name"]]) && next["retained"] == json!([second["name"]]),
            "{next}"
        );
        fs::write(&metadata, intact)?;
        fixture.expect_output(0, &format!("restore {dir} --check --backup 2"), "is intact").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_newer_than_a_restored_volume_is_reported_and_retained() {
    scenario("backup-rollback", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(1)).await?;
        let backup = format!("backup {} --keep 1", fixture.cluster.root().join("backups").display());
        fixture.expect_exit(0, &backup).await?;
        let (newer, _) = rolled_back(&mut fixture, &backup).await?;
        ensure!(newer["rolled_back"].is_null() && newer["retained"] == json!([]), "{newer}");
        // The log index catches up before the next backup.
        for tag in 0..10 {
            fixture.push("shop", &tag.to_string()).await?;
        }
        fixture.expect_output(0, &backup, "may have been rolled back").await?;
        for _ in 0..2 {
            let next = fixture.json(&backup).await?;
            ensure!(
                next["retained"] == json!([newer["name"]]) && next["rolled_back"] == next["retained"],
                "{next}"
            );
        }
        fixture.done()
    })
    .await;
}
