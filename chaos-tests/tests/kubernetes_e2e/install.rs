//! A first installation, login and push.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::docker::Docker;
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::tool::Tool;

const LIMIT: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_install_with_defaults_serves_and_says_how_to_push() {
    e2e(1, LIMIT, async |kubernetes| installed(Release::new(&kubernetes)?).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_install_with_defaults_by_helm_4_serves_and_says_how_to_push() {
    e2e(1, LIMIT, async |kubernetes| {
        let Some(trow) = Release::new(&kubernetes)?.with_helm_4().await? else { return Ok(()) };
        installed(trow).await
    })
    .await;
}

async fn installed(trow: Release) -> Result<()> {
    let kubernetes = trow.kubernetes();
    kubernetes.log_step(trow.helm("version --short").await?.trim());
    let notes = trow.install("").await?;
    let pods = trow.pods().await?;
    ensure!(pods.len() == 3 && pods.iter().all(|pod| pod.ready && pod.restarts == 0), "{pods:?}");
    kubernetes.log_step("three Pods are ready, and none was started again");
    let status = trow.trow("cluster status").await?;
    kubernetes.log_step(format_args!("trow cluster status\n{status}"));
    ensure!(status.contains("healthy"), "it is not healthy");
    let tested = trow.helm("test trow").await?;
    ensure!(tested.contains("Succeeded"), "helm test: {tested}");

    // What Helm printed is what a person types next.
    let docker = Docker::start(&kubernetes.scratch())?;
    let client = Tool::new("docker", &kubernetes.scratch())?.env("DOCKER_HOST", &docker.host);
    docker.ready(&client).await?;
    client
        .run(&["load", "--input", &kubernetes.dir.join("images/busybox-local.tar").display().to_string()])
        .await?;
    client.run(&["tag", "busybox:local", "127.0.0.1:5000/app:1"]).await?;
    let typed = commands(&notes);
    ensure!(typed.contains("docker push 127.0.0.1:5000/app:1"), "the notes do not say how to push: {notes}");
    let shell =
        Tool::new("bash", &kubernetes.scratch())?.env("DOCKER_HOST", &docker.host).env("NO_PROXY", "*");
    let said = shell.run(&["-euo", "pipefail", "-c", &typed]).await?;
    kubernetes.log_step(format_args!("the commands of NOTES.txt:\n{typed}\n{said}"));
    let found = trow.client().await?.manifest("app", "1").await?;
    ensure!(found.status == 200, "what was pushed is answered {found}");
    Ok(())
}

/// The commands that Helm's notes show, which are indented. A person goes on when the forwarded port is open, and ends
/// that forwarding at last.
fn commands(notes: &str) -> String {
    let open = "for i in {1..100}; do (: < /dev/tcp/127.0.0.1/5000) 2>/dev/null && break; sleep 0.1; done";
    let (_, notes) = notes.split_once("NOTES:").unwrap_or_default();
    let mut typed = String::from("trap 'kill $(jobs -p)' EXIT\n");
    for line in notes.lines().filter(|line| line.starts_with("  ") && !line.starts_with("  http")) {
        typed += line.trim();
        typed += "\n";
        if line.ends_with(" &") {
            typed += open;
            typed += "\n";
        }
    }
    typed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrator_and_users_push_and_nobody_else() {
    e2e(1, LIMIT, who_pushes).await;
}

/// `alice`, whose password is `wonderland`, as `htpasswd -B` writes it.
pub const USERS: &str = "alice:$2y$04$VvDsMnW0.oBqz.3G9rj.cuKX4PVTlKJJUH3EaYgHislgv61kOEmU.";

async fn who_pushes(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("create namespace trow").await?;
    let literal = format!("--from-literal=htpasswd={USERS}");
    let words = ["--namespace=trow", "create", "secret", "generic", "trow-users", &literal];
    kubernetes.kubectl_with(&words, "").await?;
    trow.install("auth: { existingSecret: trow-users }").await?;
    let app = App::new(&kubernetes, 1000).await?;
    let (address, password) = (trow.address().await?, trow.password().await?);
    for (login, repo) in
        [(format!("admin:{password}"), "by-admin"), ("alice:wonderland".to_owned(), "by-alice")]
    {
        app.push_as(&login, &format!("{address}/{repo}:1")).await.with_context(|| repo.to_owned())?;
        let found = trow.client().await?.manifest(repo, "1").await?;
        ensure!(found.status == 200, "{repo}: {found}");
        kubernetes.log_step(format_args!("{repo} is there"));
    }
    let nobody = chaos_tests::client::Client::new("service", &address);
    let response = nobody.start_upload("by-nobody").await?;
    ensure!(response.status == 401, "a push by nobody is answered {response}");
    kubernetes.log_step(format_args!("a push by nobody is answered {response}"));
    let wrong = app.push_as("alice:looking-glass", &format!("{address}/by-alice:2")).await;
    ensure!(wrong.is_err(), "a wrong password is taken");
    Ok(())
}
