//! The chart's backups, and restores from them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::audit;
use chaos_tests::image::Image;
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::wait::until;

use crate::ingress::certificates;

pub const WAIT_LIMIT: Duration = Duration::from_secs(180);
/// An image policy that denies even Trow's own image.
pub const DENIES: &str = "version: 1\ndefault: deny\nallow: [{ image: docker.io/library/busybox }, { image: 'trow.internal/**' }]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_all_volumes_are_lost_one_job_restores_the_scheduled_backup() {
    e2e(1, Duration::from_secs(900), all_volumes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_outlive_the_release_and_an_older_one_fills_the_next() {
    e2e(1, Duration::from_secs(900), next_release).await;
}

/// Waits until the first Pod of a Job has ended; whether it succeeded, and its log.
async fn ended(trow: &Release, job: &str) -> Result<(bool, String)> {
    let kubernetes = trow.kubernetes();
    let first = async || {
        let pods = kubernetes.api.pods(&trow.name, &format!("job-name={job}")).await?;
        Ok::<_, anyhow::Error>(pods.into_iter().find(|pod| ["Succeeded", "Failed"].contains(&&*pod.phase)))
    };
    until(&format!("the Job {job} ends"), WAIT_LIMIT, async || Ok(first().await?.is_some())).await?;
    let pod = first().await?.context("its Pod is gone")?;
    let log = trow.kubectl(&format!("logs {}", pod.name)).await?;
    kubernetes.log_step(format_args!("{job}: {}\n{log}", pod.phase));
    Ok((pod.phase == "Succeeded", log))
}

/// Creates a Job from a CronJob, and checks that its first attempt succeeds.
pub async fn run_job(trow: &Release, job: &str, from: &str) -> Result<()> {
    trow.kubectl(&format!("create job {job} --from=cronjob/{from}")).await?;
    ensure!(ended(trow, job).await?.0, "the Job {job} failed");
    Ok(())
}

async fn all_volumes(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("create namespace trow").await?;
    kubernetes.kubectl("label namespace trow pod-security.kubernetes.io/enforce=restricted").await?;
    kubernetes.kubectl("create namespace trow-machines").await?;
    // It waits for all claims, and no backup is due before New Year.
    trow.install(
        "backup: { enabled: true, schedule: '@yearly' }\nmirror: { enabled: true, namespace: trow-machines }",
    )
    .await?;
    trow.set_policy(DENIES).await?;
    let denied = async || Ok(!kubernetes.is_admitted("evil:1").await?);
    until("the policy counts", WAIT_LIMIT, denied).await?;
    App::new(&kubernetes, 1 << 20).await?.push(&trow, "app").await?;
    let mut acked = trow.push_images(3).await?;
    let (before, birth) = (trow.status().await?, trow.bootstrap_members().await?);

    let pods = trow.pods().await?;
    trow.upgrade("backup: { schedule: '* * * * *', verify: true }").await?;
    let scheduled =
        async || trow.kubectl("get cronjob trow-backup -o jsonpath={.status.lastSuccessfulTime}").await;
    until("a backup is made on schedule", WAIT_LIMIT, async || Ok(!scheduled().await?.is_empty())).await?;
    trow.upgrade("backup: { schedule: '@yearly' }").await?;
    let running = async || trow.kubectl("get cronjob trow-backup -o jsonpath={.status.active}").await;
    until("no backup runs", WAIT_LIMIT, async || Ok(running().await?.is_empty())).await?;
    trow.expect_no_restarts(&pods).await?;
    kubernetes.log_step(trow.kubectl("logs -l app.kubernetes.io/component=backup").await?);

    let all = ["trow-0", "trow-1", "trow-2"];
    trow.lose_volumes(&all).await?;
    // Only a node that knows this lets a restore begin, and chance decides which of them learns it first.
    for pod in all {
        trow.expect_output(&format!("logs {pod}"), "a cluster was already bootstrapped here").await?;
    }
    let pods = trow.pods().await?;
    ensure!(pods.iter().all(|pod| !pod.ready), "a node without a cluster is ready: {pods:?}");
    let why =
        kubernetes.is_admitted("busybox:local").await.err().context("a Pod may run that nobody judged")?;
    kubernetes.log_step(format_args!("other Pods wait: {why:#}"));

    run_job(&trow, "restore", "trow-restore").await?;
    trow.wait_until_settled(3, WAIT_LIMIT).await?;
    trow.expect_no_restarts(&pods).await?;
    let after = trow.status().await?;
    ensure!(before["cluster_id"] != after["cluster_id"], "the cluster has its old id");
    trow.wait_for_new_bootstrap_members(&birth).await?;
    let took = until("the policy counts again", WAIT_LIMIT, denied).await?;
    kubernetes.run_app("own", "trow.internal/app:1", None).await?;
    kubernetes.pod_is_ready("default", "own", WAIT_LIMIT).await?;
    kubernetes.log_step(format_args!("the policy counts after {took:.0?}, and a Pod runs a restored image"));
    acked.extend(trow.push_images(1).await?);
    audit::everything(&trow.nodes().await?, &acked).await?;

    run_job(&trow, "next-backup", "trow-backup").await?;
    trow.kubectl("create job again --from=cronjob/trow-restore").await?;
    let (succeeded, log) = ended(&trow, "again").await?;
    ensure!(
        !succeeded && log.contains("several clusters have written"),
        "the restore has chosen between the backups of two clusters"
    );
    audit::everything(&trow.nodes().await?, &acked).await
}

/// The next release has other keys, speaks TLS, and does without the Kubernetes API.
const NEXT: &str = "
replicas: 1
backup: { enabled: true, schedule: '@yearly' }
kubernetes: { enabled: false, expect: 1 }
cluster: { existingSecret: trow-cluster }
tls: { existingSecret: trow-tls }
networkPolicy: { enabled: true }
";

async fn next_release(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("replicas: 1\nbackup: { enabled: true, schedule: '@yearly' }").await?;
    let acked = trow.push_images(2).await?;
    run_job(&trow, "first-backup", "trow-backup").await?;
    let later = Image::random(&[5_000]).push(&trow.client().await?, "later", "1").await?;
    ensure!(later.status == 201, "a push is answered {later}");
    run_job(&trow, "second-backup", "trow-backup").await?;

    trow.uninstall().await?;
    trow.kubectl("delete pvc -l app.kubernetes.io/instance=trow").await?;
    trow.kubectl("delete secret trow-cluster").await?;
    let claims = trow.kubectl("get pvc -o name").await?;
    ensure!(claims.trim() == "persistentvolumeclaim/trow-backup", "these claims are left: {claims}");

    let keys = kubernetes.scratch().join("cluster").display().to_string();
    let program = chaos_tests::binary::trow().display().to_string();
    kubernetes.exec_on("", &[&program, "cluster", "init", "--out", &keys]).await?;
    trow.kubectl(&format!("create secret generic trow-cluster --from-file={keys}")).await?;
    let tls = certificates(&kubernetes.scratch(), &["trow.internal"])?;
    trow.kubectl(&format!("create secret tls trow-tls --cert={tls}/tls.crt --key={tls}/tls.key")).await?;
    trow.install(NEXT).await?;
    trow.kubectl("create job too-early --from=cronjob/trow-backup").await?;
    let (succeeded, log) = ended(&trow, "too-early").await?;
    ensure!(!succeeded && log.contains("another cluster"), "the empty cluster was not refused");
    trow.kubectl("delete job too-early").await?;

    let job = trow.kubectl("create job restore --from=cronjob/trow-restore --dry-run=client -o yaml").await?;
    let flag = r#"[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--backup=1"}]"#;
    let patch = ["patch", "--local", "-f", "-", "-o", "yaml", "--type=json", "-p", flag];
    let job = kubernetes.kubectl_with(&patch, &job).await?;
    kubernetes.kubectl_with(&["-n", "trow", "create", "-f", "-"], &job).await?;
    ensure!(ended(&trow, "restore").await?.0, "the restore failed");
    run_job(&trow, "next-backup", "trow-backup").await?;

    // The clients of these tests speak plain HTTP.
    trow.upgrade("tls: { existingSecret: '' }").await?;
    trow.wait_for_members(1, WAIT_LIMIT).await?;
    audit::everything(&trow.nodes().await?, &acked).await?;
    let later = trow.client().await?.manifest("later", "1").await?;
    ensure!(later.status == 404, "what only the newer backup has is answered {later}");
    Ok(())
}
