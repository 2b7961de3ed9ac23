//! `trow backup` and `trow restore`.

mod existing;
mod full_disk;
mod imported;
mod interrupted;
mod lost_blobs;
mod lost_platforms;
mod meanwhile;
mod older_policies;
mod pruning;
mod round_trip;
mod s3;
mod two_clusters;
mod verified;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::link::Link;
use chaos_tests::test_cluster::{TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use tokio::process::{Child, Command};
use trow_raft_types::Digest;

fn file(dir: &Path, digest: &Digest) -> PathBuf {
    dir.join("blobs/sha256").join(digest.hex())
}

/// Returns a cluster with webhooks, so that it stores a sealed secret: their CA.
pub async fn with_webhooks(nodes: usize) -> Result<TestCluster> {
    let mut cluster = Cluster::prepare(Plan::of(nodes)).await?;
    crate::released::review::listen(&mut cluster)?;
    cluster.start_all().await?;
    let fixture = TestCluster { nodes: cluster.clients(), cluster };
    until("there is a CA", WAIT_LIMIT, async || Ok(fixture.expect_exit(0, "webhook ca").await.is_ok()))
        .await?;
    Ok(fixture)
}

/// Starts a command, and returns when it has sent `bytes` and the link holds it up.
async fn held_up(fixture: &TestCluster, line: &str, bytes: u64) -> Result<(Child, Link)> {
    let link = Link::to(&fixture.cluster.nodes[0].client).await?;
    link.hold_at(bytes);
    let mut command = Command::new(&fixture.cluster.admin.program);
    command.args(line.split(' ')).args(["--server", &format!("http://{}", link.address)]);
    let mut process = command
        .env("TROW_TOKEN_FILE", &fixture.cluster.admin.token_file)
        .kill_on_drop(true)
        .process_group(chaos_tests::cleanup::group())
        .spawn()?;
    while link.passed() < bytes {
        ensure!(process.try_wait()?.is_none(), "trow {line} ended by itself");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok((process, link))
}
