//! A short lifecycle test on Kubernetes: install with defaults, use, upgrade, scale and uninstall.
//!
//! The target `kubernetes_e2e` has the long tests.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{App, Kubernetes, Release, Workloads, e2e};

/// The mirror's Pods write into a folder of the machine, which the level `restricted` does not allow.
const UPGRADE: &str =
    "mirror: { enabled: true, namespace: trow-machines }\npodAnnotations: { upgraded: once }\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trow_is_installed_used_upgraded_scaled_and_uninstalled() {
    e2e(1, Duration::from_secs(400), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let checked = kubernetes.script("renderings.sh").await?;
    let taken = checked.lines().filter(|line| line.starts_with("== ci/")).count();
    ensure!(taken > 5, "only {taken} renderings were checked");
    kubernetes.log_step(format_args!("the API server takes {taken} renderings of the chart"));

    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    let pods = trow.pods().await?;
    ensure!(pods.len() == 3 && pods.iter().all(|pod| pod.ready && pod.restarts == 0), "{pods:?}");
    kubernetes.log_step("three nodes are ready");
    let app = App::new(&kubernetes, 1 << 20).await?;
    app.push(&trow, "app").await?;

    let users = Workloads::begin(&trow).await?.with_reviews().await?;
    let why = kubernetes.expect_failure("run evil --image=evil:1").await?;
    ensure!(why.contains("denied by deny[0]"), "{why}");
    kubernetes.log_step(format_args!("a Pod is denied: {}", why.trim()));

    trow.upgrade(UPGRADE).await?;
    kubernetes.log_step(format_args!("upgraded under {}", users.summary()));
    kubernetes.run_app("app", "trow.internal/app:1", None).await?;
    let took = kubernetes.pod_is_ready("default", "app", Duration::from_secs(60)).await?;
    kubernetes.log_step(format_args!("a Pod runs trow.internal/app:1 after {took:.1?}"));

    let before = trow.pods().await?;
    for nodes in [4, 3] {
        trow.kubectl(&format!("scale statefulset/trow --replicas={nodes}")).await?;
        let took = trow.wait_for_members(nodes, Duration::from_secs(120)).await?;
        kubernetes.log_step(format_args!("{nodes} nodes after {took:.0?}; {}", users.summary()));
    }
    trow.expect_no_restarts(&before).await?;
    users.end().await?;
    trow.wait_until_settled(3, Duration::from_secs(60)).await?;

    trow.uninstall().await?;
    kubernetes.run_app("after", "busybox:local", None).await.context("nobody is asked any more")?;
    Ok(())
}
