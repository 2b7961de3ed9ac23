//! Backups find and repair corrupt files, and keep other users out.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::{Value, json};

use super::file;

fn flip_a_bit(path: &Path) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    bytes[10] ^= 1;
    Ok(std::fs::write(path, bytes)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thirty_runs_replace_every_corrupt_file_and_name_those_that_the_cluster_no_longer_has() {
    scenario("backup-verified", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        let dir = fixture.cluster.root().join("backups");
        let backup = format!("backup {} --keep 40", dir.display());
        let image = fixture.push("shop", "1").await?;
        let purged = fixture.push("purged", "1").await?.blobs[1].0;
        fixture.expect_exit(0, &backup).await?;
        fixture.expect_exit(0, "delete purged:1 --purge").await?;
        for digest in [image.digest, image.blobs[1].0, purged] {
            flip_a_bit(&file(&dir, &digest))?;
        }

        let mut repaired = Vec::new();
        let mut corrupt = Vec::new();
        for _ in 0..30 {
            let report = fixture.json(&backup).await?;
            let listed =
                |field: &str| -> Vec<Value> { report[field].as_array().cloned().unwrap_or_default() };
            repaired.extend(listed("repaired_files"));
            corrupt.extend(listed("corrupt_files"));
        }
        ensure!(repaired.len() == 2 && corrupt == [json!(purged)], "{repaired:?} and {corrupt:?}");
        fixture.expect_output(0, &format!("restore {} --check", dir.display()), "is intact").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_users_can_read_neither_a_data_directory_nor_a_backup() {
    scenario("backup-modes", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        let dir = fixture.cluster.root().join("backups");
        std::fs::create_dir(&dir)?;
        let usual = dir.metadata()?.mode();
        let layer = fixture.push("shop", "1").await?.blobs[1].0;
        fixture.expect_exit(0, &format!("backup {}", dir.display())).await?;
        let node = &fixture.cluster.nodes[0];
        for path in [node.data_dir.clone(), node.file_of(&layer), dir.join("index.json"), file(&dir, &layer)]
        {
            let mode = path.metadata()?.mode();
            ensure!(mode & 0o047 == usual & 0o040, "{} has the mode {mode:o}", path.display());
        }
        fixture.done()
    })
    .await;
}
