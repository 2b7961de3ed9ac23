//! Operations while a new node is still copying its replicas.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::audit;
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;

/// With this, copying an image of [`Release::push_images`] takes two seconds.
const SLOW: &str = "config: repair.rate = \"150KiB/s\"\n";
const SETTLES: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_while_newcomers_copy_loses_nothing() {
    e2e(1, Duration::from_secs(600), upgrade).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leaves_does_not_outlast_an_uninstall() {
    e2e(1, Duration::from_secs(600), uninstall).await;
}

async fn upgrade(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install(&format!("{SLOW}replicas: 1")).await?;
    let acked = trow.push_images(25).await?;
    trow.kubectl("scale statefulset/trow --replicas=3").await?;
    trow.expect_output("exec trow-0 -- trow cluster status", "--timeout").await?;
    let before = trow.pods().await?;
    ensure!(before.iter().filter(|pod| !pod.ready).count() == 2, "the newcomers are ready: {before:?}");

    trow.upgrade("replicas: 3\npodAnnotations: { version: next }").await?;
    trow.wait_until_settled(3, SETTLES).await?;
    let after = trow.pods().await?;
    ensure!(before.iter().zip(&after).all(|(old, new)| old.uid != new.uid), "not all were upgraded");
    audit::everything(&trow.nodes().await?, &acked).await?;
    kubernetes.log_step("all three are upgraded, and each has all images");
    Ok(())
}

async fn uninstall(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("replicas: 4\nconfig: repair.rate = \"10KiB/s\"").await?;
    let acked = trow.push_images(25).await?;
    trow.kubectl("scale statefulset/trow --replicas=3").await?;
    trow.expect_output("events --for statefulset/trow", "Leaving").await?;
    ensure!(trow.pods().await?.len() == 4, "it has left already");
    trow.uninstall().await?;
    let took =
        until("no Pod is left", Duration::from_secs(90), async || Ok(trow.pods().await?.is_empty())).await?;
    kubernetes.log_step(format_args!("the node that was leaving has stopped {took:.0?} later"));
    trow.install("replicas: 4").await?;
    trow.wait_until_settled(4, SETTLES).await?;
    audit::everything(&trow.nodes().await?, &acked).await.map(drop)
}
