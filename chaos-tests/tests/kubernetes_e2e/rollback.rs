//! An upgrade that goes wrong.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, Workloads, e2e};

/// The chart cannot know what is a time, and the program refuses this.
const BROKEN: &str = "config: |\n  [upstream]\n  freshness = \"soon\"\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_upgrade_stops_at_one_node_and_a_rollback_heals_it() {
    e2e(1, Duration::from_secs(900), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    let before = trow.pods().await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?;

    let checked = trow.upgrade_with(BROKEN, "--timeout 90s").await;
    let why = checked.err().context("the check accepted the broken configuration")?.to_string();
    ensure!(why.contains("trow-config-check"), "the error does not name the Job: {why}");
    trow.expect_output("logs job/trow-config-check", "upstream.freshness").await?;
    trow.expect_no_restarts(&before).await?;

    let upgraded = trow.upgrade_with(BROKEN, "--timeout 90s --no-hooks").await;
    let why = upgraded.err().context("Helm says that the broken configuration works")?.to_string();
    kubernetes
        .log_step(format_args!("Helm gives up: {}", why.rsplit("Error: ").next().unwrap_or_default().trim()));
    let pods = trow.pods().await?;
    let down: Vec<&str> = pods.iter().filter(|pod| !pod.ready).map(|pod| pod.name.as_str()).collect();
    ensure!(down == ["trow-2"], "these are down: {down:?}");
    trow.expect_no_restarts(&before[..2]).await?;
    let log = trow.kubectl("logs trow-2 --tail=1").await?;
    kubernetes.log_step(format_args!(
        "trow-2 alone is down, {}; its log ends: {}",
        users.summary(),
        log.trim()
    ));
    ensure!(log.contains("upstream.freshness"), "the log does not name the setting");

    trow.helm("rollback trow 1 --wait --timeout 5m").await?;
    let pods = trow.pods().await?;
    ensure!(pods.len() == 3 && pods.iter().all(|pod| pod.ready), "after the rollback: {pods:?}");
    trow.expect_no_restarts(&before[..2]).await?;
    let took = trow.wait_until_settled(3, Duration::from_secs(240)).await?;
    kubernetes
        .log_step(format_args!("rolled back: trow-2 is back by itself, and all settled {took:.0?} later"));
    users.end().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_waits_for_a_node_that_is_down_and_that_node_can_be_updated_first() {
    e2e(1, Duration::from_secs(600), with_a_node_down).await;
}

async fn with_a_node_down(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    kubernetes.kubectl("cordon node-1").await?;
    trow.kubectl("delete pod trow-0").await?;
    trow.upgrade_with("tolerations: [{operator: Exists}]\n", "--wait=false").await?;
    trow.expect_output("events --for statefulset/trow", "until trow-0 is back").await?;
    trow.push_images(1).await?;

    let patch = |value| {
        format!(r#"patch statefulset trow -p {{"spec":{{"updateStrategy":{{"rollingUpdate":{value}}}}}}}"#)
    };
    trow.kubectl(&patch(r#"{"partition":0}"#)).await?;
    trow.kubectl("delete pod trow-0").await?;
    trow.kubectl("rollout status statefulset/trow --timeout=240s").await?;
    trow.kubectl(&patch("null")).await?;
    trow.wait_until_settled(3, Duration::from_secs(120)).await.map(drop)
}
