//! The tutorials, with the test cluster in place of kind and k3s, and a local registry in place of Docker Hub.

use std::time::Duration;

use anyhow::{Context, Result};
use chaos_tests::kubernetes::{App, CONTROL_PLANE_IP, Kubernetes, e2e};
use chaos_tests::ports::Ports;
use chaos_tests::tool::Tool;
use chaos_tests::tutorial::laptop;
use chaos_tests::upstream::Upstream;
use chaos_tests::{binary, require, tutorial};

const KUBERNETES_PAGE: &str = include_str!("../../../docs/get-started/kubernetes.md");
const LAPTOP_PAGE: &str = include_str!("../../../docs/get-started/laptop.md");
const K3S_PAGE: &str = include_str!("../../../docs/platforms/k3s-rke2.md");
const CHARTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_kubernetes_tutorial_works_as_written() {
    e2e(1, Duration::from_secs(600), with_helm).await;
}

async fn with_helm(kubernetes: Kubernetes) -> Result<()> {
    kubernetes.load_trow(&binary::trow(), "trow:local").await?;
    let hub = Upstream::at(CONTROL_PLANE_IP).await?;
    for (repo, tag) in [("library/busybox", "1.37"), ("library/alpine", "3.22")] {
        App::new(&kubernetes, 1024).await?.publish_as(&hub, repo, tag)?;
    }
    let bash =
        Tool::new("bash", &kubernetes.scratch())?.env("NO_PROXY", "*").with_timeout(Duration::from_secs(300));
    std::os::unix::fs::symlink(CHARTS, bash.home().join("charts"))?;
    std::fs::write(bash.home().join("hub.toml"), hub.settings("docker.io"))?;

    let page = KUBERNETES_PAGE
        .replace("helm install ", "helm install --set-file config=hub.toml ")
        .replace("docker://docker.io/", &format!("--src-tls-verify=false docker://{}/", hub.address));
    tutorial::follow(&page, &bash).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_k3s_steps_work_after_the_laptop_tutorial() {
    if require::tools(laptop::TOOLS) {
        e2e(1, Duration::from_secs(600), with_trow_dev).await;
    }
}

async fn with_trow_dev(kubernetes: Kubernetes) -> Result<()> {
    let ports = Ports::take();
    share_loopback_port(&kubernetes, ports.base()).await?;
    let (_, k3s) = K3S_PAGE.split_once("## Try k3s on a laptop").context("the k3s steps are missing")?;
    let k3s = k3s
        .replace("sudo k3s ", "")
        .replace("sudo ", "")
        .replace("/var/lib/rancher/k3s/agent", &kubernetes.dir.join("node-1").display().to_string());
    laptop::follow(&format!("{LAPTOP_PAGE}{k3s}"), &ports).await
}

/// Forwards a loopback port of the Kubernetes node to the control plane's network, where Trow runs. In k3s, the node
/// and the control plane share one loopback interface.
async fn share_loopback_port(kubernetes: &Kubernetes, port: u16) -> Result<()> {
    for (machine, rule) in [
        ("node-1", format!("OUTPUT -d 127.0.0.1 -j DNAT --to-destination {CONTROL_PLANE_IP}")),
        ("node-1", "POSTROUTING -s 127.0.0.1 -j MASQUERADE".to_owned()),
        ("", format!("PREROUTING -d {CONTROL_PLANE_IP} -j DNAT --to-destination 127.0.0.1")),
    ] {
        let script = format!(
            "sysctl -w net.ipv4.conf.eth0.route_localnet=1 && iptables -w -t nat -A {rule} -p tcp --dport {port}"
        );
        kubernetes.exec_on(machine, &["sh", "-c", &script]).await?;
    }
    Ok(())
}
