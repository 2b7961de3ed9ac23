//! A restored cluster and its original back up to one directory.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::json;

use super::file;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_cluster_prunes_only_its_own_backups_and_a_restore_needs_a_choice() {
    scenario("backup-drill", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let (dir, start) = (temp.path().display(), || TestCluster::start(Plan::of(1)));
        let (original, drill, third) = tokio::try_join!(start(), start(), start())?;
        let (backup, image) = (format!("backup {dir} --keep 1"), original.push("shop", "1").await?);
        let first = original.json(&backup).await?;
        let id = first["cluster_id"].as_str().unwrap_or("no ID");
        drill.expect_exit(0, &format!("restore {dir}")).await?;
        drill.expect_exit(0, "delete shop:1 --purge").await?;
        drill.expect_output(0, &backup, &format!("{id}: 1 backup")).await?;
        original.expect_output(0, &format!("restore {dir} --check --backup 1"), "is intact").await?;

        let second = original.json(&backup).await?;
        ensure!(second["removed"] == json!([first["name"]]), "{second}");
        drill.expect_exit(0, &backup).await?;
        third.expect_output(1, &format!("restore {dir}"), &format!("restored from a backup of {id}")).await?;
        third.expect_output(1, &format!("restore {dir} --cluster 00000000000000aa"), id).await?;
        third.expect_output(0, &format!("restore {dir} --cluster {id}"), "000003-").await?;
        third.pulls("shop", "1", &image).await?;
        original.done()?;
        drill.done()?;
        third.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_disaster_the_old_backups_are_pruned_only_on_request() {
    scenario("backup-after-disaster", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let (dir, start) = (temp.path().display(), || TestCluster::start(Plan::of(1)));
        let (old, new) = tokio::try_join!(start(), start())?;
        let (backup, image) = (format!("backup {dir} --keep 1"), old.push("shop", "1").await?);
        let first = old.json(&backup).await?;
        new.expect_exit(0, &format!("restore {dir}")).await?;
        new.expect_exit(0, "delete shop:1 --purge").await?;
        let second = new.json(&backup).await?;
        ensure!(second["removed"] == json!([]) && file(temp.path(), &image.blobs[1].0).exists(), "{second}");
        let suffix = second["cluster_id"].as_str().unwrap_or("no ID");
        ensure!(second["name"].as_str().is_some_and(|name| name.ends_with(suffix)), "{second}");

        let third = new.json(&format!("{backup} --prune-other-clusters")).await?;
        ensure!(third["removed"] == json!([first["name"], second["name"]]), "{third}");
        ensure!(!file(temp.path(), &image.blobs[1].0).exists());
        ensure!(new.json(&format!("restore {dir} --check")).await?["name"] == third["name"]);
        old.done()?;
        new.done()
    })
    .await;
}
