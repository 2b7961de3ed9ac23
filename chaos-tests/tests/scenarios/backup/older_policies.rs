//! An older backup does not bring back access that may have been revoked since, unless that is asked for.

use anyhow::Context as _;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_own_flag_restores_a_policy_that_a_newer_backup_has_replaced() {
    scenario("backup-older-policies", LIMIT, async {
        let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let dir = old.cluster.root().join("backups").display().to_string();
        for repos in ["'**'", "public/**"] {
            old.set_policy(
                0,
                "access",
                &format!("rules: [{{who: [anyone], can: [pull], repos: [{repos}]}}]"),
            )
            .await?;
            old.expect_exit(0, &format!("backup {dir}")).await?;
        }
        for flags in ["", " --yes", " --keep-existing"] {
            new.expect_output(1, &format!("restore {dir} --backup 1{flags}"), "public/**").await?;
        }
        new.expect_output(0, &format!("restore {dir} --backup 1 --older-policies"), "is restored").await?;
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_backup_needs_the_flag_if_the_revocations_of_the_newest_are_unreadable() {
    scenario("backup-unknown-revocations", LIMIT, async {
        let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let dir = old.cluster.root().join("backups");
        old.expect_exit(0, "robot create ci --expires 1d").await?;
        old.expect_exit(0, &format!("backup {}", dir.display())).await?;
        old.expect_exit(0, "robot delete ci").await?;
        let newest = old.json(&format!("backup {}", dir.display())).await?;
        let name = newest["name"].as_str().context("a name")?;
        let description = dir.join(format!("trow-backups/{name}.json"));
        let parsed: Value = serde_json::from_slice(&std::fs::read(&description)?)?;
        let metadata = parsed["metadata"]["digest"].as_str().context("a digest")?.replace(':', "/");
        let restore = format!("restore {} --backup 1", dir.display());
        for file in [dir.join("blobs").join(metadata), description] {
            std::fs::remove_file(&file)?;
            std::fs::write(file, "corrupt")?;
            new.expect_output(1, &format!("{restore} --yes"), name).await?;
        }
        new.expect_output(0, &format!("{restore} --older-policies"), "is restored").await?;
        old.done()?;
        new.done()
    })
    .await;
}
