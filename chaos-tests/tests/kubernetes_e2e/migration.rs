//! The chart's values for a migration from another registry, and for backups to S3.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::audit;
use chaos_tests::kubernetes::{App, CONTROL_PLANE_IP, Kubernetes, Release, e2e};
use chaos_tests::s3::{self, BUCKET, S3, Server};
use chaos_tests::upstream::{Guard, Upstream};
use chaos_tests::wait::until;

use crate::backup::{WAIT_LIMIT, run_job};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrated_images_are_restored_from_s3_after_all_volumes_are_lost() {
    e2e(1, Duration::from_secs(900), run).await;
}

/// Creates the Secrets for the source and the bucket, and returns the values that use them.
async fn configure(trow: &Release, old: &Upstream, bucket: &S3) -> Result<String> {
    old.guard(Some(Guard::Basic { user: "copier".to_owned(), password: "secret".to_owned() }));
    let login = "--docker-server=registry.test --docker-username=copier --docker-password=secret";
    trow.kubectl(&format!("create secret docker-registry old-registry {login}")).await?;
    let [(_, endpoint), keys @ ..] = s3::variables(&bucket.address);
    let keys = keys.map(|(name, value)| format!("--from-literal={name}={value}")).join(" ");
    trow.kubectl(&format!("create secret generic s3-credentials {keys}")).await?;
    Ok(format!(
        "
mirror: {{ enabled: true, namespace: trow-machines }}
config: |
  [remote.old]
  min_free = '0%'
remotes:
  old:
    endpoint: http://registry.test
    connectTo: {}
    insecure: true
    allowPrivate: true
    existingSecret: old-registry
backup:
  enabled: true
  schedule: '@yearly'
  url: s3://{BUCKET}/trow
  existingSecret: s3-credentials
  env: {{ AWS_ENDPOINT_URL: '{endpoint}' }}
",
        old.address
    ))
}

async fn set_policy(trow: &Release, kind: &str, rules: &str) -> Result<String> {
    let command = ["-n", "trow", "exec", "-i", "trow-0", "--", "trow", kind, "set", "-"];
    trow.kubernetes().kubectl_with(&command, &format!("version: 1\nrules: {rules}\n")).await
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let (trow, dir) = (Release::new(&kubernetes)?, tempfile::tempdir()?);
    let Some(bucket) = S3::at(CONTROL_PLANE_IP, Server::Minio, dir.path()).await? else { return Ok(()) };
    let mut old = Upstream::at(CONTROL_PLANE_IP).await?;
    for repo in ["early", "late"] {
        App::new(&kubernetes, 1 << 16).await?.publish(&old, repo)?;
    }
    kubernetes.kubectl("create namespace trow").await?;
    kubernetes.kubectl("label namespace trow pod-security.kubernetes.io/enforce=restricted").await?;
    kubernetes.kubectl("create namespace trow-machines").await?;
    trow.install(&configure(&trow, &old, &bucket).await?).await?;
    let start_pod = async |repo: &str| {
        kubernetes.run_app(repo, &format!("trow.internal/{repo}:1"), None).await?;
        kubernetes.pod_is_ready("default", repo, WAIT_LIMIT).await.map(drop)
    };

    set_policy(&trow, "access", "[{ who: [anyone], can: [pull], repos: [early, late] }]").await?;
    // A paused rule copies nothing, so this pull is relayed.
    set_policy(&trow, "replication", "{ move: { mode: migrate, from: old, paused: true } }").await?;
    start_pod("early").await?;
    ensure!(trow.trow("replication verify move").await.is_err(), "a paused rule has copied the images");
    set_policy(&trow, "replication", "{ move: { mode: migrate, from: old } }").await?;
    let is_finished = async || trow.trow("replication finish move").await.map(|_| true);
    until("the migration is finished", WAIT_LIMIT, is_finished).await?;
    old.down().await;

    let acked = trow.push_images(2).await?;
    run_job(&trow, "first-backup", "trow-backup").await?;
    let claims = trow.kubectl("get pvc -o name").await?;
    ensure!(!claims.contains("backup"), "the chart has created a backup volume: {claims}");
    let all = ["trow-0", "trow-1", "trow-2"];
    trow.lose_volumes(&all).await?;
    for pod in all {
        trow.expect_output(&format!("logs {pod}"), "a cluster was already bootstrapped here").await?;
    }
    run_job(&trow, "restore", "trow-restore").await?;
    trow.wait_until_settled(3, WAIT_LIMIT).await?;
    start_pod("late").await?;
    audit::everything(&trow.nodes().await?, &acked).await?;
    run_job(&trow, "next-backup", "trow-backup").await
}
