//! A Pod that reaches the API server, but not its peers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::kubernetes::{Kubernetes, Pod, Release, Reviews, e2e};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(90);
/// How long a condition is watched. It is longer than a node needs to find out that it is cut off.
const WATCHED: Duration = Duration::from_secs(20);
const POLICY: &str = "version: 1\ndefault: allow\ndeny: [{ image: docker.io/library/evil }]\n";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/trow/leases/trow-quorum";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_without_its_peers_gets_traffic_only_if_no_pod_has_a_quorum() {
    e2e(3, Duration::from_secs(900), cut_off).await;
}

/// Adds (`-I`) or deletes (`-D`) rules on the Pod's Kubernetes node that drop its peer traffic.
async fn drop_peer_traffic(kubernetes: &Kubernetes, pod: &Pod, action: &str) -> Result<()> {
    for direction in ["-s", "-d"] {
        let rule =
            format!("iptables -w {action} FORWARD {direction} {} -p tcp --dport 5001 -j DROP", pod.address);
        kubernetes.exec_on(&pod.machine, &rule.split(' ').collect::<Vec<_>>()).await?;
    }
    Ok(())
}

async fn not_ready(trow: &Release) -> Result<Vec<String>> {
    Ok(trow.pods().await?.into_iter().filter(|pod| !pod.ready).map(|pod| pod.name).collect())
}

async fn cut_off(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    trow.set_policy(POLICY).await?;
    until("the policy is enforced", WAIT_LIMIT, async || Ok(!kubernetes.is_admitted("evil:1").await?))
        .await?;
    let (pods, status) = (trow.pods().await?, trow.status().await?);
    let (leaders, followers): (Vec<_>, Vec<_>) =
        pods.iter().partition(|pod| status["leader"] == pod.name.as_str());
    let leader = *leaders.first().context("no Pod is the leader")?;
    ensure!(
        followers.iter().all(|pod| pod.machine != leader.machine),
        "Pods share a Kubernetes node: {pods:?}"
    );

    drop_peer_traffic(&kubernetes, leader, "-I").await?;
    let took = until("only that Pod is not ready", WAIT_LIMIT, async || {
        Ok(not_ready(&trow).await? == [leader.name.as_str()])
    });
    kubernetes.log_step(format_args!("the former leader is not ready after {:.0?}", took.await?));
    let owner = &kubernetes.api.get(LEASE).await?["metadata"]["ownerReferences"][0];
    ensure!(owner["kind"] == "StatefulSet", "the Lease would outlive the release: {owner}");

    let (reviews, image) =
        (Reviews::start(&kubernetes, 2, "busybox:local", "evil:1"), Image::random(&[5_000]));
    let end = Instant::now() + WATCHED;
    while Instant::now() < end {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let pushed = image.push(&trow.client().await?, "data/app", "1").await?;
        ensure!(pushed.status == 201, "a push returns {pushed}");
        ensure!(not_ready(&trow).await? == [leader.name.as_str()], "the readiness changed");
    }
    let reviews = reviews.stop().await?;
    ensure!(reviews.right > 0 && reviews.wrong.is_empty(), "{reviews:?}");

    drop_peer_traffic(&kubernetes, followers[0], "-I").await?;
    until("all Pods are ready without a quorum", WAIT_LIMIT, async || Ok(not_ready(&trow).await?.is_empty()))
        .await?;
    let end = Instant::now() + WATCHED;
    while Instant::now() < end {
        ensure!(not_ready(&trow).await?.is_empty(), "a Pod is not ready although no Pod has a quorum");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    ensure!(trow.status().await?["quorum"] == false, "the fault had no effect");

    for pod in [leader, followers[0]] {
        drop_peer_traffic(&kubernetes, pod, "-D").await?;
    }
    trow.wait_until_settled(3, WAIT_LIMIT).await?;
    trow.expect_no_restarts(&pods).await
}
