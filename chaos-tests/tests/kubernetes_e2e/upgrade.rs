//! Upgrades and rollbacks under load.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::binary;
use chaos_tests::kubernetes::{Release, Workloads, e2e, slow_layer_time};

/// A build that acts as a program of the next feature level, which only a debug build can.
const NEXT: &str = "docker.io/library/trow:next";
const UPGRADE: &str = "image: { tag: next }\nextraEnv: [{ name: TROW_NEXT_LEVEL, value: '1' }]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_and_its_rollback_under_load_fail_nobody() {
    e2e(1, Duration::from_secs(2400), async |kubernetes| {
        there_and_back(Release::new(&kubernetes)?, slow_layer_time()).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_and_its_rollback_by_helm_4_fail_nobody() {
    e2e(1, Duration::from_secs(1200), async |kubernetes| {
        let Some(trow) = Release::new(&kubernetes)?.with_helm_4().await? else { return Ok(()) };
        there_and_back(trow, Duration::from_secs(15)).await
    })
    .await;
}

async fn there_and_back(trow: Release, layer: Duration) -> Result<()> {
    let kubernetes = trow.kubernetes();
    kubernetes.load_trow(&binary::planted(), NEXT).await?;
    trow.install("").await?;
    let level = level(&trow).await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?.with_slow_layers(layer).await?;

    trow.upgrade(UPGRADE).await?;
    kubernetes.log_step(format_args!("upgraded; {}", users.summary()));
    let status = trow.status().await?;
    let next = status["members"].as_array().context("the status has members")?;
    ensure!(
        next.iter().all(|member| member["max_level"].as_u64() > Some(level)),
        "not the next version: {status}"
    );
    ensure!(status["level"] == level, "there is no way back: {status}");
    kubernetes.log_step(format_args!("trow cluster status\n{}", trow.trow("cluster status").await?));

    trow.helm("rollback trow --wait --timeout 40m").await?;
    kubernetes.log_step(format_args!("rolled back; {}", users.summary()));
    let status = trow.status().await?;
    let back = status["members"].as_array().context("the status has members")?;
    ensure!(back.iter().all(|member| member["max_level"] == level), "not the version before: {status}");
    users.end().await.map(drop)
}

async fn level(trow: &Release) -> Result<u64> {
    trow.status().await?["level"].as_u64().context("the status has a level")
}
