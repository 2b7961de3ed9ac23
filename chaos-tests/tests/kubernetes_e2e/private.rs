//! Pushed images are private by default, and the mirror's hosts run them all the same.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::binary;
use chaos_tests::client::Client;
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::wait::until;
use reqwest::Method;

const WAIT_LIMIT: Duration = Duration::from_secs(90);
const IMAGE: &str = "trow.internal/app:1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mirror_runs_a_pushed_image_that_a_client_without_a_login_cannot_pull() {
    e2e(1, Duration::from_secs(500), with_defaults).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_from_open_defaults_and_a_rollback_of_the_image_fail_no_anonymous_pull() {
    let Some(previous) = binary::previous() else { return };
    e2e(1, Duration::from_secs(1200), async |kubernetes| {
        kubernetes.load_trow(&previous, "docker.io/library/trow:previous").await?;
        from_open_defaults(kubernetes).await
    })
    .await;
}

/// Returns the `Authorization` line that containerd sends for pushed images.
async fn host_login(kubernetes: &Kubernetes) -> Result<Option<String>> {
    let file =
        kubernetes.exec_on("node-1", &["cat", "/etc/containerd/certs.d/trow.internal/hosts.toml"]).await?;
    Ok(file.lines().find(|line| line.contains("Authorization")).map(str::to_owned))
}

/// Runs a Pod that must pull its image, with these further fields in its spec.
async fn runs(kubernetes: &Kubernetes, name: &str, fields: &str) -> Result<()> {
    let command = "[/bin/busybox, sleep, '36000']";
    let container = format!("{{name: app, image: '{IMAGE}', imagePullPolicy: Always, command: {command}}}");
    let pod = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: default}}, spec: {{containers: [{container}], {fields}}}}}"
    );
    kubernetes.apply(&format!("---\n{pod}")).await?;
    kubernetes.pod_is_ready("default", name, WAIT_LIMIT).await.map(drop)
}

async fn with_defaults(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("create namespace hosts").await?;
    trow.install("mirror: { enabled: true, namespace: hosts }\n").await?;
    App::new(&kubernetes, 1 << 20).await?.push(&trow, "app").await?;
    runs(&kubernetes, "first", "").await?;
    let anonymous = Client::new("service", &trow.address().await?);
    for path in ["/v2/_catalog", "/v2/app/tags/list", "/v2/app/manifests/1"] {
        ensure!(anonymous.send(path, anonymous.request(Method::GET, path)).await?.status == 401, "{path}");
    }

    let first = host_login(&kubernetes).await?.context("the host has no login")?;
    trow.upgrade(
        "mirror: { enabled: true, namespace: hosts }\nservice: { annotations: { changed: 'yes' } }\n",
    )
    .await?;
    ensure!(host_login(&kubernetes).await?.as_ref() == Some(&first), "an upgrade has changed the secret");
    kubernetes.kubectl(r#"-n hosts patch secret trow-mirror-login -p {"data":{"password":null}}"#).await?;
    let is_rotated = async || Ok(host_login(&kubernetes).await?.is_some_and(|login| login != first));
    until("the host has a new secret", WAIT_LIMIT, is_rotated).await?;
    runs(&kubernetes, "rotated", "").await?;

    // With a policy that denies the hosts, a Pod's own secret counts.
    let file = kubernetes.scratch().join("access.yaml");
    std::fs::write(&file, "version: 1\n")?;
    let (code, _, error) = trow
        .admin()
        .await?
        .run(&trow.address().await?, &["access", "set", &file.display().to_string()])
        .await?;
    ensure!(code == 0, "{error}");
    let login = format!(
        "--docker-server=trow.internal --docker-username=admin --docker-password={}",
        trow.password().await?
    );
    kubernetes.kubectl(&format!("-n default create secret docker-registry own {login}")).await?;
    runs(&kubernetes, "with-secret", "imagePullSecrets: [{name: own}]").await
}

async fn from_open_defaults(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    let (old, new) = ("image: { tag: previous }\n", "image: { tag: '' }\n");
    trow.install(&format!("{old}mirror: {{ enabled: true }}\n")).await?;
    App::new(&kubernetes, 1 << 20).await?.push(&trow, "app").await?;
    let anonymous = Client::new("service", &trow.address().await?);
    let pull = async {
        loop {
            let response = anonymous.manifest("app", "1").await?;
            ensure!(response.status == 200, "an anonymous pull got {response}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let change = async {
        for (pod, values) in [("upgraded", new), ("rolled-back", old), ("upgraded-again", new)] {
            trow.upgrade(values).await?;
            ensure!(host_login(&kubernetes).await?.is_none(), "the previous version would reject this host");
            runs(&kubernetes, pod, "").await?;
        }
        trow.trow("cluster upgrade --finish").await?;
        until("the host has a login", WAIT_LIMIT, async || Ok(host_login(&kubernetes).await?.is_some()))
            .await?;
        runs(&kubernetes, "finished", "").await?;
        trow.trow("cluster status").await.map(|status| status.contains("anonymous clients can still"))
    };
    tokio::select! {
        failed = pull => failed,
        has_warning = change => {
            ensure!(has_warning?, "the status does not say how to tighten the policy");
            Ok(())
        }
    }
}
