//! A restored cluster and its original back up to one directory.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::json;

use super::{backdate, file};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_never_prunes_the_originals_backups_and_is_not_restored_by_default() {
    scenario("backup-drill", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let (dir, start) = (temp.path().display(), || TestCluster::start(Plan::of(1)));
        let (original, drill, third) = tokio::try_join!(start(), start(), start())?;
        let (backup, image) = (format!("backup {dir} --keep 1"), original.push("shop", "1").await?);
        let first = original.json(&backup).await?;
        drill.expect_exit(0, &format!("restore {dir}")).await?;
        drill.expect_exit(0, "delete shop:1 --purge").await?;
        let said = drill.expect_exit(0, &backup).await?;
        ensure!(said.contains("1 backup of the cluster") && !said.contains("two clusters"), "{said}");
        original.expect_output(0, &format!("restore {dir} --check --backup 1"), "is intact").await?;

        let second = original.json(&backup).await?;
        ensure!(second["removed"] == json!([first["name"]]), "{second}");
        ensure!(second["other_clusters"][0]["is_concurrent"] == true, "{second}");
        drill.expect_output(0, &backup, "two clusters write to").await?;
        let said = third.expect_exit(0, &format!("restore {dir}")).await?;
        ensure!(said.contains("Using 000003-") && said.contains("--backup 000004-"), "{said}");
        third.pulls("shop", "1", &image).await?;
        original.done()?;
        drill.done()?;
        third.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_disaster_the_old_backups_are_pruned_30_days_later() {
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
        ensure!(new.json(&format!("restore {dir} --check")).await?["name"] == second["name"]);

        backdate(temp.path(), &first)?;
        let third = new.json(&backup).await?;
        ensure!(third["removed"] == json!([first["name"], second["name"]]), "{third}");
        ensure!(!file(temp.path(), &image.blobs[1].0).exists());
        old.done()?;
        new.done()
    })
    .await;
}
