//! Pruning deletes only what the cluster is known to have deleted, or what has been unknown for `gc.grace`.

use std::fs;

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::json;
use trow_raft_types::Digest;

use super::{backdate, file};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_the_cluster_does_not_continue_and_an_unknown_file_outlast_the_grace() {
    scenario("backup-pruning", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let dir = temp.path().display();
        let (old, mut new) =
            tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let kept = old.push("shop", "1").await?;
        let first = old.json(&format!("backup {dir}")).await?;
        let only_in_second = old.push("shop", "2").await?;
        let second = old.json(&format!("backup {dir}")).await?;
        let unknown = file(temp.path(), &Digest::sha256(b"unknown"));
        fs::write(&unknown, "unknown")?;
        let without_evidence = [unknown, file(temp.path(), &only_in_second.blobs[1].0)];

        new.expect_exit(0, &format!("restore {dir} --backup 1")).await?;
        [&first, &second].into_iter().try_for_each(|backup| backdate(temp.path(), backup))?;
        let third = new.json(&format!("backup {dir} --keep 1")).await?;
        let pruned = (&third["removed"], &third["retained"], &third["unknown_files"]);
        ensure!(pruned == (&json!([first["name"]]), &json!([second["name"]]), &json!(1)), "{third}");
        new.expect_exit(0, &format!("backup {dir} --keep 1")).await?;
        ensure!(without_evidence.iter().all(|path| path.exists()));
        new.expect_output(0, &format!("restore {dir} --check --backup 2"), "is intact").await?;

        new.cluster.nodes[0].kill();
        new.cluster.nodes[0].env.push(("TROW_GC_GRACE".to_owned(), "1s".to_owned()));
        new.cluster.start_all().await?;
        until("both are deleted", WAIT_LIMIT, async || {
            new.expect_exit(0, &format!("backup {dir} --keep 1")).await?;
            Ok(!without_evidence.iter().any(|path| path.exists()))
        })
        .await?;
        ensure!(file(temp.path(), &kept.blobs[1].0).exists());
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_backup_is_no_evidence_against_the_one_before() {
    scenario("backup-unreadable", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let dir = temp.path().display();
        let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let mut backups = Vec::new();
        for tag in ["1", "2", "3"] {
            old.push("shop", tag).await?;
            backups.push(old.json(&format!("backup {dir}")).await?);
        }
        new.expect_exit(0, &format!("restore {dir} --backup 1")).await?;
        backups.iter().try_for_each(|backup| backdate(temp.path(), backup))?;
        let metadata = file(temp.path(), &serde_json::from_value(backups[2]["metadata"]["digest"].clone())?);
        let intact = fs::read(&metadata)?;
        fs::write(&metadata, &intact[1..])?;
        new.expect_exit(0, "delete shop:1 --purge").await?;

        let next = new.json(&format!("backup {dir} --keep 1")).await?;
        ensure!(next["retained"] == json!([backups[1]["name"], backups[2]["name"]]), "{next}");
        fs::write(&metadata, intact)?;
        for number in [2, 3] {
            new.expect_output(0, &format!("restore {dir} --check --backup {number}"), "is intact").await?;
        }
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_newer_than_a_restored_volume_is_reported_and_retained() {
    scenario("backup-rollback", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(1)).await?;
        let backup = format!("backup {} --keep 1", fixture.cluster.root().join("backups").display());
        fixture.expect_exit(0, &backup).await?;
        fixture.cluster.nodes[0].snapshot_volume()?;
        fixture.push("shop", "lost").await?;
        let newer = fixture.json(&backup).await?;
        ensure!(newer["rolled_back"].is_null() && newer["retained"] == json!([]), "{newer}");
        fixture.cluster.nodes[0].restore_volume()?;
        fixture.cluster.start_all().await?;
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
