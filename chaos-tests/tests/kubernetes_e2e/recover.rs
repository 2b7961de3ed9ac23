//! Recovery after two of three volumes are permanently lost.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::audit;
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;

use crate::backup::{DENIES, WAIT_LIMIT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_is_recovered_and_pods_with_empty_volumes_join_it() {
    e2e(1, Duration::from_secs(900), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    trow.set_policy(DENIES).await?;
    let denied = async || Ok(!kubernetes.is_admitted("evil:1").await?);
    until("the policy counts", WAIT_LIMIT, denied).await?;
    let mut acked = trow.push_images(3).await?;
    trow.wait_until_settled(3, WAIT_LIMIT).await?;
    let (before, birth) = (trow.status().await?, trow.bootstrap_members().await?);

    trow.lose_volumes(&["trow-1", "trow-2"]).await?;
    let status = async || {
        Ok(kubernetes.expect_failure("-n trow exec trow-0 -- trow cluster status").await?.contains("code 3"))
    };
    until("the last node has no quorum", WAIT_LIMIT, status).await?;
    trow.expect_output("logs trow-1", "rejected the join request").await?;
    let pods = trow.pods().await?;
    let ready: Vec<bool> = pods.iter().map(|pod| pod.ready).collect();
    ensure!(ready == [true, false, false], "only the last node should be ready: {pods:?}");

    let why = kubernetes.expect_failure("-n trow exec trow-0 -- trow recover").await?;
    kubernetes.log_step(format_args!("trow recover\n{why}"));
    ensure!(why.contains("--lost trow-1 --lost trow-2"), "it does not say what to type");
    for words in ["recover --dry-run", "recover --lost trow-1 --lost trow-2"] {
        ensure!(trow.bootstrap_members().await? == birth, "birth changed before the recovery");
        kubernetes.log_step(format_args!("trow {words}\n{}", trow.trow(words).await?));
    }

    let took = trow.wait_until_settled(3, WAIT_LIMIT).await?;
    kubernetes.log_step(format_args!("the two Pods have joined and have their copies after {took:.0?}"));
    trow.expect_no_restarts(&pods).await?;
    let after = trow.status().await?;
    ensure!(before["cluster_id"] != after["cluster_id"], "the cluster has its old id");
    trow.wait_for_new_bootstrap_members(&birth).await?;
    acked.extend(trow.push_images(1).await?);
    audit::everything(&trow.nodes().await?, &acked).await?;
    until("the policy counts again", WAIT_LIMIT, denied).await?;
    ensure!(kubernetes.is_admitted("busybox:local").await?, "an image that the policy allows is denied");
    kubernetes.log_step("every node serves the old images and a new one, and the policy counts");
    Ok(())
}
