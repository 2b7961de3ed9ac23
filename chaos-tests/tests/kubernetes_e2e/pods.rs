//! Pods are deleted, with and without their volumes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, Workloads, e2e, slow_layer_time};
use chaos_tests::wait::until;

const SETTLES: Duration = Duration::from_secs(240);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_comes_back_as_itself_and_one_without_its_volume_as_another() {
    e2e(1, Duration::from_secs(900), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?;
    let users = users.with_slow_layers(slow_layer_time()).await?;
    let first = ids(&trow).await?;
    kubernetes.log_step(format_args!("the nodes' ids: {first:?}"));

    replaced(&trow, "trow-1", "delete pod trow-1").await?;
    let second = ids(&trow).await?;
    ensure!(first == second, "after its Pod was deleted a node is another: {second:?}");
    kubernetes.log_step(format_args!("trow-1 was deleted and is back with its id; {}", users.summary()));

    trow.kubectl("delete pvc data-trow-2 --wait=false").await?;
    replaced(&trow, "trow-2", "delete pod trow-2").await?;
    let took = trow.wait_until_settled(3, SETTLES).await?;
    let third = ids(&trow).await?;
    ensure!(first[..2] == third[..2] && first[2] != third[2], "without its volume: {third:?}");
    kubernetes.log_step(format_args!(
        "trow-2 lost its volume, and is another after {took:.0?}: {third:?}; {}",
        users.summary()
    ));
    users.end().await.map(drop)
}

/// Name and id of each member, by name.
async fn ids(trow: &Release) -> Result<Vec<(String, String)>> {
    let status = trow.status().await?;
    let text = |member: &serde_json::Value, key: &str| member[key].as_str().unwrap_or_default().to_owned();
    let members = status["members"].as_array().context("the status has members")?;
    let mut ids: Vec<_> = members.iter().map(|member| (text(member, "name"), text(member, "id"))).collect();
    ids.sort();
    Ok(ids)
}

/// Does something that ends a Pod, and waits until another of its name is ready.
async fn replaced(trow: &Release, pod: &str, by: &str) -> Result<()> {
    let before = trow.kubernetes().api.pod(&trow.name, pod).await?.context("it is there")?;
    trow.kubectl(by).await?;
    let other = async || {
        let now = trow.kubernetes().api.pod(&trow.name, pod).await?;
        Ok(now.is_some_and(|now| now.uid != before.uid && now.ready))
    };
    until(&format!("another {pod} is ready"), SETTLES, other).await.map(drop)
}
