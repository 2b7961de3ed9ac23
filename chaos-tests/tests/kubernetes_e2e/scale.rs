//! More nodes and fewer, with data and under load.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::audit;
use chaos_tests::kubernetes::{Kubernetes, Release, Workloads, e2e, slow_layer_time};

const SETTLES: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_becomes_three_and_one_again_with_its_images() {
    e2e(1, Duration::from_secs(600), one_and_three).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scaling_under_load_fails_nobody() {
    e2e(1, Duration::from_secs(1200), async |kubernetes| by_both(Release::new(&kubernetes)?, "").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scaling_under_load_by_helm_4_fails_nobody() {
    e2e(1, Duration::from_secs(1200), async |kubernetes| {
        let Some(trow) = Release::new(&kubernetes)?.with_helm_4().await? else { return Ok(()) };
        by_both(trow, " --force-conflicts").await
    })
    .await;
}

async fn one_and_three(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("replicas: 1").await?;
    let acked = trow.push_images(20).await?;
    let before = trow.status().await?;
    for nodes in [3, 1, 3] {
        let first = &trow.pods().await?[..1];
        trow.upgrade(&format!("replicas: {nodes}")).await?;
        let took = trow.wait_until_settled(nodes, SETTLES).await?;
        trow.expect_no_restarts(first).await?;
        audit::everything(&trow.nodes().await?, &acked).await?;
        kubernetes.log_step(format_args!(
            "{nodes} nodes, settled after {took:.0?}, each with all {} images",
            acked.len() / 4
        ));
    }
    let after = trow.status().await?;
    ensure!(before["cluster_id"] == after["cluster_id"], "it is another cluster");
    Ok(())
}

/// By `kubectl scale` and by `helm upgrade` by turns.
async fn by_both(trow: Release, conflicts: &str) -> Result<()> {
    let kubernetes = trow.kubernetes();
    trow.install("").await?;
    let before = trow.pods().await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?;
    let users = users.with_slow_layers(slow_layer_time()).await?;
    for (nodes, by_helm) in [(5, false), (3, false), (5, true), (3, true), (5, false)] {
        if by_helm {
            trow.upgrade_with(&format!("replicas: {nodes}"), conflicts).await?;
        } else {
            trow.kubectl(&format!("scale statefulset/trow --replicas={nodes}")).await?;
        }
        let took = trow.wait_until_settled(nodes, SETTLES).await?;
        trow.expect_no_restarts(&before).await?;
        let by = if by_helm { "helm upgrade" } else { "kubectl scale" };
        kubernetes
            .log_step(format_args!("{nodes} nodes by {by}, settled after {took:.0?}; {}", users.summary()));
    }
    users.end().await.map(drop)
}
