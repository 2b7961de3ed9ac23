//! Two releases in one Kubernetes, which has one definition of `ImagePolicy`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_release_and_one_under_another_name_use_the_definition_of_the_first() {
    e2e(1, Duration::from_secs(400), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let first = Release::new(&kubernetes)?;
    first.install("replicas: 1").await?;
    first.push_images(1).await?;
    let second = another(&kubernetes, "second").await?;
    ensure!(
        first.status().await?["cluster_id"] != second.status().await?["cluster_id"],
        "they are one cluster"
    );
    ensure!(second.client().await?.manifest("data/app", "0").await?.status == 404, "they share their images");
    ensure!(first.status().await?["policy_revision"].is_null(), "they share their policy");
    first.uninstall().await?;
    ensure!(!kubernetes.is_admitted("second:1").await?, "the policy of the second went with the first");
    another(&kubernetes, "images").await.map(drop)
}

/// Installs a release whose policy denies the image of its own name.
async fn another(kubernetes: &Kubernetes, name: &str) -> Result<Release> {
    let release = Release::named(kubernetes, name)?;
    let values = format!("replicas: 1\nfullnameOverride: {name}\n");
    let why = release.install(&values).await.err().context("it takes the definition over")?.to_string();
    ensure!(why.contains("imagepolicies.trow.io"), "{why}");
    release.install(&format!("{values}crds: {{ install: false }}")).await?;
    let object =
        format!("apiVersion: trow.io/v1\nkind: ImagePolicy\nmetadata: {{name: {name}, namespace: {name}}}");
    let spec = format!("{{version: 1, default: allow, deny: [{{image: docker.io/library/{name}}}]}}");
    kubernetes.apply(&format!("{object}\nspec: {spec}\n")).await?;
    let denied = async || Ok(!kubernetes.is_admitted(&format!("{name}:1")).await?);
    until("its policy counts", Duration::from_secs(60), denied).await?;
    kubernetes.log_step(format_args!("{name} is refused with the definition, and works without"));
    Ok(release)
}
