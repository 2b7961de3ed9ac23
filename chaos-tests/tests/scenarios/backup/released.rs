//! The current version restores a backup from a released version.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::Value;
use trow_raft_types::Digest;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_format_1_is_restored_whole() {
    scenario("backup-released", LIMIT, restored("backup-1.tar.gz")).await;
}

async fn restored(archive: &str) -> Result<()> {
    let (dir, fixture) = (tempfile::tempdir()?, TestCluster::start(Plan::of(1)).await?);
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(archive);
    let mut tar = tokio::process::Command::new("tar");
    ensure!(tar.arg("-xzf").arg(archive).arg("--no-same-owner").current_dir(&dir).status().await?.success());
    fixture.expect_exit(0, &format!("restore {}", dir.path().display())).await?;
    fixture.expect_exit(0, "undelete gone").await?;
    for (repo, tag) in [("team/app", "1"), ("team/app", "latest"), ("gone", "1")] {
        let manifest: Value = serde_json::from_slice(&fixture.nodes[0].manifest(repo, tag).await?.body)?;
        for blob in manifest["layers"].as_array().context("no layers")?.iter().chain([&manifest["config"]]) {
            let digest: Digest = serde_json::from_value(blob["digest"].clone())?;
            ensure!(
                fixture.nodes[0].pull_blob(repo, &digest).await?.digest == digest,
                "{repo}:{tag} lacks {digest}"
            );
        }
    }
    fixture.expect_output(0, "tag history team/app:latest", "moved").await?;
    fixture.expect_output(1, "policy test quay.io/a/b", "denied").await?;
    fixture.expect_output(0, "retention get", "untagged: true").await?;
    fixture.done()
}
