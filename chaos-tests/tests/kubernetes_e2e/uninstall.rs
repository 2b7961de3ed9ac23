//! Removing Trow, with Helm or by deleting its namespace, and installing it again.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{App, Kubernetes, Release, Workloads, e2e};
use chaos_tests::wait::until;

const LIMIT: Duration = Duration::from_secs(600);
const PAGE: &str = include_str!("../../../docs/kubernetes/uninstall.md");
const CLUSTER_SCOPED_KINDS: &str =
    "clusterrole,clusterrolebinding,validatingwebhookconfiguration,mutatingwebhookconfiguration";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uninstall_leaves_nothing_in_the_way_and_all_images() {
    e2e(1, LIMIT, async |kubernetes| gone_and_back(Release::new(&kubernetes)?).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uninstall_by_helm_4_leaves_nothing_in_the_way_and_all_images() {
    e2e(1, LIMIT, async |kubernetes| {
        let Some(trow) = Release::new(&kubernetes)?.with_helm_4().await? else { return Ok(()) };
        gone_and_back(trow).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_the_namespace_leaves_only_what_the_documented_commands_remove() {
    e2e(1, LIMIT, delete_namespace).await;
}

async fn gone_and_back(trow: Release) -> Result<()> {
    let (kubernetes, values) = (trow.kubernetes(), "mirror: { enabled: true }");
    trow.install(values).await?;
    let app = App::new(kubernetes, 1 << 20).await?;
    app.push(&trow, "app").await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let acked = users.end().await?;
    let before = trow.status().await?;

    trow.uninstall().await?;
    kubernetes.run_app("meanwhile", "busybox:local", None).await?;
    let took = kubernetes.pod_is_ready("default", "meanwhile", Duration::from_secs(30)).await?;
    kubernetes.log_step(format_args!("a Pod runs after {took:.1?}, and nobody is asked"));

    trow.install(values).await?;
    let after = trow.status().await?;
    ensure!(before["cluster_id"] == after["cluster_id"], "it is another cluster: {after}");
    ensure!(before["policy_revision"] == after["policy_revision"], "it is another policy: {after}");
    chaos_tests::audit::everything(&trow.nodes().await?, &acked).await?;
    kubernetes.log_step(format_args!(
        "the same cluster {} with all {} that there was",
        after["cluster_id"],
        acked.len()
    ));
    kubernetes.run_app("own", "trow.internal/app:1", None).await?;
    kubernetes.pod_is_ready("default", "own", Duration::from_secs(60)).await?;
    let denied = async || Ok(!kubernetes.is_admitted("evil:1").await?);
    until("the policy counts again", Duration::from_secs(30), denied).await?;
    Ok(())
}

async fn delete_namespace(kubernetes: Kubernetes) -> Result<()> {
    let (trow, values) = (Release::new(&kubernetes)?, "mirror: { enabled: true }");
    trow.install(values).await?;
    let are_written = async || Ok(!mirror_files(&kubernetes).await?.is_empty());
    until("the mirror files are written", Duration::from_secs(60), are_written).await?;

    kubernetes.kubectl("delete namespace trow --wait=false").await?;
    run_documented_commands(&kubernetes, "The namespace stays Terminating").await?;
    let is_deleted = async || Ok(kubernetes.api.find("/api/v1/namespaces/trow").await?.is_none());
    until("the namespace is deleted", Duration::from_secs(60), is_deleted).await?;
    let files = mirror_files(&kubernetes).await?;
    ensure!(files.is_empty(), "mirror files are left: {files}");

    ensure!(!cluster_scoped_objects(&kubernetes).await?.is_empty(), "there is nothing to clean up");
    run_documented_commands(&kubernetes, "If the namespace was deleted first").await?;
    let objects = cluster_scoped_objects(&kubernetes).await?;
    ensure!(objects.is_empty(), "the documented commands left {objects:?}");

    trow.install(values).await.map(drop)
}

/// Runs the `kubectl` commands in a section of the uninstall page.
async fn run_documented_commands(kubernetes: &Kubernetes, heading: &str) -> Result<()> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading));
    let lines = section.with_context(|| format!("the uninstall page has no section {heading:?}"))?.lines();
    for command in lines.filter_map(|line| line.strip_prefix("kubectl ")) {
        kubernetes.kubectl(command).await?;
    }
    Ok(())
}

async fn mirror_files(kubernetes: &Kubernetes) -> Result<String> {
    kubernetes.exec_on("node-1", &["find", "/etc/containerd", "-path", "*/certs.d/*", "-type", "f"]).await
}

/// Finds the objects by name, so that one without the documented labels is noticed.
async fn cluster_scoped_objects(kubernetes: &Kubernetes) -> Result<Vec<String>> {
    let names = kubernetes.kubectl(&format!("get {CLUSTER_SCOPED_KINDS} --output name")).await?;
    Ok(names.lines().filter(|name| name.contains("trow")).map(str::to_owned).collect())
}
