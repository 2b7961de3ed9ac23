//! Scaling while other nodes or the Kubernetes API are unreachable.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::audit;
use chaos_tests::image::Image;
use chaos_tests::kubernetes::{Kubernetes, Pod, Release, Workloads, e2e};
use chaos_tests::load::Acked;
use chaos_tests::wait::until;
use serde_json::Value;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const SETTLES: Duration = Duration::from_secs(300);
/// So long it is looked whether something happens that must not.
const WATCHED: Duration = Duration::from_secs(45);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newcomers_found_no_cluster_while_the_first_nodes_wait_for_volumes() {
    e2e(1, Duration::from_secs(600), never_started).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newcomers_found_no_cluster_while_the_first_nodes_have_no_power() {
    e2e(2, Duration::from_secs(900), without_power).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_scaled_away_without_the_api_leave_once_it_is_back() {
    e2e(1, Duration::from_secs(900), without_api).await;
}

/// The founders that the cluster's Secret names, if there is one.
async fn founders(kubernetes: &Kubernetes) -> Result<Value> {
    let secret = kubernetes.api.find("/api/v1/namespaces/trow/secrets/trow-cluster").await?;
    Ok(secret.map_or(Value::Null, |secret| secret["data"]["birth"].clone()))
}

/// Newcomers run for a while, and none of them gets ready or founds anything.
async fn only_wait(trow: &Release, newcomers: &[&str]) -> Result<()> {
    let kubernetes = trow.kubernetes();
    let found = async || {
        let pods = trow.pods().await?;
        Ok::<_, anyhow::Error>(
            pods.into_iter().filter(|pod| newcomers.contains(&pod.name.as_str())).collect::<Vec<_>>(),
        )
    };
    let run = async || {
        let pods = found().await?;
        Ok(pods.len() == newcomers.len() && pods.iter().all(|pod| pod.phase == "Running"))
    };
    until("the newcomers run", WAIT_LIMIT, run).await?;
    let (born, end) = (founders(kubernetes).await?, Instant::now() + WATCHED);
    while Instant::now() < end {
        let pods = found().await?;
        ensure!(pods.iter().all(|pod| !pod.ready && pod.restarts == 0), "{pods:?}");
        ensure!(founders(kubernetes).await? == born, "a second cluster was founded");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    for pod in found().await? {
        kubernetes.log_step(format_args!("{} after {WATCHED:?}: {}", pod.name, readiness(&pod).await?));
    }
    Ok(())
}

async fn readiness(pod: &Pod) -> Result<String> {
    let client = reqwest::Client::builder().no_proxy().build()?;
    Ok(client.get(format!("http://{}:5002/readyz", pod.address)).send().await?.text().await?)
}

async fn never_started(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("create namespace trow").await?;
    let first = ["data-trow-0", "data-trow-1", "data-trow-2"];
    for claim in first {
        let claim = format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {claim}, namespace: trow}}\nspec: \
             {{accessModes: [ReadWriteOnce], storageClassName: missing, resources: {{requests: {{storage: 1Gi}}}}}}\n"
        );
        kubernetes.apply(&claim).await?;
    }
    trow.install_with("", "").await?;
    trow.kubectl("scale statefulset/trow --replicas=6").await?;
    only_wait(&trow, &["trow-3", "trow-4", "trow-5"]).await?;
    ensure!(founders(&kubernetes).await?.is_null(), "a cluster was founded without the first nodes");

    trow.kubectl(&format!("delete pvc {} --wait=false", first.join(" "))).await?;
    trow.kubectl("delete pod trow-0 trow-1 trow-2").await?;
    let took = trow.wait_until_settled(6, SETTLES).await?;
    kubernetes.log_step(format_args!("the first three have volumes: one cluster of six after {took:.0?}"));
    Ok(())
}

async fn without_power(kubernetes: Kubernetes) -> Result<()> {
    kubernetes.route_services_via("node-2").await?;
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("cordon node-2").await?;
    trow.install("").await?;
    kubernetes.kubectl("uncordon node-2").await?;
    let image = Image::random(&[3_000_000, 5_000]);
    let pushed = image.push(&trow.client().await?, "data/app", "1").await?;
    ensure!(pushed.status == 201, "a push is answered {pushed}");
    let before = trow.status().await?;

    kubernetes.control_node("node-1", "stop").await?;
    trow.kubectl("scale statefulset/trow --replicas=6").await?;
    only_wait(&trow, &["trow-3", "trow-4", "trow-5"]).await?;

    kubernetes.control_node("node-1", "start").await?;
    let took = trow.wait_until_settled(6, SETTLES).await?;
    let after = trow.status().await?;
    ensure!(before["cluster_id"] == after["cluster_id"], "it is another cluster: {after}");
    audit::everything(&trow.nodes().await?, &[Acked::Manifest("data/app".to_owned(), image)]).await?;
    kubernetes.log_step(format_args!("the first three are back: the same cluster, of six after {took:.0?}"));
    Ok(())
}

/// Name and state of each member, by name.
async fn members(trow: &Release) -> Result<Vec<(String, String)>> {
    let status = trow.status().await?;
    let text = |member: &Value, key: &str| member[key].as_str().unwrap_or_default().to_owned();
    let members = status["members"].as_array().context("the status has members")?;
    let mut found: Vec<_> =
        members.iter().map(|member| (text(member, "name"), text(member, "state"))).collect();
    found.sort();
    Ok(found)
}

async fn without_api(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("replicas: 5\nconfig: |\n  [repair]\n  grace = \"20s\"\n").await?;
    let acked = trow.push_images(20).await?;
    trow.wait_until_settled(5, SETTLES).await?;
    let stay = &trow.pods().await?[..3];
    let users = Workloads::begin(&trow).await?;

    let rule = |change| {
        ["iptables", change, "INPUT", "-s", "10.244.0.0/16", "-p", "tcp", "--dport", "6443", "-j", "DROP"]
    };
    kubernetes.exec_on("", &rule("-I")).await?;
    trow.kubectl("scale statefulset/trow --replicas=3").await?;
    let gone = async || Ok(trow.pods().await?.len() == 3);
    let took = until("two Pods are gone", WAIT_LIMIT, gone).await?;
    kubernetes.log_step(format_args!(
        "nodes cannot reach the API, and two Pods ended {took:.0?} after they were told to"
    ));
    let end = Instant::now() + WATCHED;
    while Instant::now() < end {
        let found = members(&trow).await?;
        ensure!(
            found.len() == 5 && found.iter().all(|(_, state)| state != "draining"),
            "somebody left without the API: {found:?}"
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    kubernetes.log_step(format_args!("{WATCHED:?} later all are members: {:?}", members(&trow).await?));
    audit::everything(&trow.nodes().await?, &acked).await.context("with two nodes down")?;

    kubernetes.exec_on("", &rule("-D")).await?;
    let took = trow.wait_until_settled(3, SETTLES).await?;
    trow.expect_no_restarts(stay).await?;
    audit::everything(&trow.nodes().await?, &acked).await?;
    kubernetes.log_step(format_args!("the API is back: three members, with all images after {took:.0?}"));
    users.end().await.map(drop)
}
