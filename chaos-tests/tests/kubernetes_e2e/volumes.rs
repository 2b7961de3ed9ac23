//! Bigger volumes, by the commands of the manual.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, Workloads, e2e};
use chaos_tests::tool::Tool;

const PAGE: &str = include_str!("../../../docs/kubernetes/volumes.md");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_grow_under_load_and_nobody_notices() {
    e2e(1, Duration::from_secs(600), run).await;
}

/// The commands under "Expand volumes", each of its blocks one script.
fn typed() -> Vec<String> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with("Expand volumes\n")).unwrap();
    let blocks = section.split("```").skip(1).step_by(2);
    blocks.map(|block| block.trim().lines().map(|line| format!("{}\n", line.trim())).collect()).collect()
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    let before = trow.pods().await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?;

    let typed = typed();
    ensure!(typed.len() == 3, "the page has other commands: {typed:?}");
    let shell = Tool::new("bash", &kubernetes.scratch())?.env("NO_PROXY", "*");
    std::os::unix::fs::symlink(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../charts"),
        shell.home().join("charts"),
    )?;
    for script in &typed {
        let said = shell.run(&["-euo", "pipefail", "-c", script]).await?;
        kubernetes.log_step(format_args!(
            "{script}{}; {}",
            said.lines().next().unwrap_or_default(),
            users.summary()
        ));
        // Nodes look at their StatefulSet all the time, and must not take it for a farewell.
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    trow.expect_no_restarts(&before).await?;
    let set = kubernetes.api.get("/apis/apps/v1/namespaces/trow/statefulsets/trow").await?;
    let size = &set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"];
    ensure!(size == "200Gi", "the StatefulSet asks for {size}");
    let claims = kubernetes.api.get("/api/v1/namespaces/trow/persistentvolumeclaims").await?;
    for claim in claims["items"].as_array().context("there are claims")? {
        let size = &claim["spec"]["resources"]["requests"]["storage"];
        ensure!(size == "200Gi", "{} asks for {size}", claim["metadata"]["name"]);
    }
    trow.kubectl("rollout status statefulset/trow --timeout=60s").await?;
    kubernetes.log_step("the StatefulSet and its claims ask for 200Gi, and the same Pods run");
    users.end().await.map(drop)
}
