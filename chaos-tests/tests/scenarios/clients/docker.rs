//! Docker with authenticated pushes and anonymous pulls, where the first response decides whether it logs in. Also during
//! a rolling upgrade from the released version.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::binary;
use chaos_tests::cluster::Cluster;
use chaos_tests::content::Content;
use chaos_tests::docker::Docker;
use chaos_tests::layout::Layout;
use chaos_tests::tool::Tool;
use reqwest::Method;
use rustix::process::Signal;
use trow_raft_types::Digest;

use super::fixture::{ClientFixture, against_prepared_nodes};
use super::users::{PASSWORD, USERS, allow_anonymous_pulls};

const PROGRAMS: [&str; 3] = ["docker", "dockerd", "unshare"];
const REPO: &str = "docker/app";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_pushes_where_users_log_in_and_everybody_may_pull() {
    against_prepared_nodes("docker", &PROGRAMS, add_users, run).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_pushes_once_the_last_node_of_the_oldest_version_is_upgraded() {
    let Some(oldest) = binary::released() else { return };
    let two_old_nodes = |cluster: &mut Cluster| {
        for node in &mut cluster.nodes[1..] {
            node.command[0] = oldest.display().to_string();
        }
        add_users(cluster)
    };
    against_prepared_nodes("docker-mixed", &PROGRAMS, two_old_nodes, run).await;
}

async fn run(fixture: &mut ClientFixture) -> Result<()> {
    let daemon = Docker::start(fixture.dir())?;
    let docker = fixture.tool("docker", &["--version"]).await?.with(&["--host", &daemon.host]);
    daemon.ready(&docker).await?;
    let layout = Layout::create(&fixture.dir().join("layout"))?;
    let layer = layout.file(&layout.layer(Content::random(100_000))?.digest).display().to_string();
    let (push, pull) = (fixture.push(), fixture.pull());
    let [pushed, pulled] = [&push, &pull].map(|node| format!("{node}/{REPO}:v1"));
    docker.run(&["import", &layer, &pushed]).await?;

    if fixture.cluster.nodes[1].command[0] != fixture.cluster.nodes[0].command[0] {
        docker.run_with(&["login", "-u", "alice", "--password-stdin", &push], PASSWORD).await?;
        upgrade(fixture, &docker, &pushed).await?;
        docker.run(&["logout", &push]).await?;
    } else {
        allow_anonymous_pulls(&fixture.cluster).await?;
    }
    let refused = docker.expect_failure(&["push", &pushed]).await?;
    ensure!(refused.contains("unauthorized") || refused.contains("denied"), "{refused}");
    let login = ["login", "-u", "alice", "--password-stdin", &push];
    ensure!(docker.run_with(&login, "looking-glass").await.is_err(), "a wrong password is taken");
    docker.run_with(&login, PASSWORD).await?;
    docker.run(&["push", &pushed]).await?;
    let digest = Digest::sha256(&fixture.manifest(REPO, "v1", None).await?);

    // Into an empty store, and without a login at that node.
    docker.run(&["rmi", &pushed]).await?;
    docker.run(&["pull", &pulled]).await?;
    let found = docker.run(&["image", "inspect", "--format", "{{.RepoDigests}}", &pulled]).await?;
    ensure!(found.contains(&digest.to_string()), "{pulled} came back as {found} instead of {digest}");
    fixture.remove(REPO, &digest).await
}

fn add_users(cluster: &mut Cluster) -> Result<()> {
    let users = cluster.root().join("users");
    std::fs::write(&users, USERS)?;
    for node in &mut cluster.nodes {
        node.env.retain(|(name, _)| name != "TROW_AUTH_ANONYMOUS_PUSH");
        node.env.push(("TROW_AUTH_HTPASSWD".to_owned(), users.display().to_string()));
    }
    Ok(())
}

/// Replaces them. Until the last one has been, Docker is answered as it was, and does not push.
async fn upgrade(fixture: &mut ClientFixture, docker: &Tool, image: &str) -> Result<()> {
    let present = fixture.cluster.nodes[0].command[0].clone();
    for index in 1..3 {
        let greeting = greeting(fixture).await?;
        ensure!(greeting.0 == 200 && greeting.1.starts_with("Basic "), "beside an old node: {greeting:?}");
        docker.expect_failure(&["push", image]).await?;
        let node = &mut fixture.cluster.nodes[index];
        node.signal(Signal::TERM);
        node.wait(Duration::from_secs(30))?;
        node.command[0].clone_from(&present);
        fixture.cluster.start_all().await?;
    }
    let until = Instant::now() + Duration::from_secs(30);
    while greeting(fixture).await?.0 != 401 {
        ensure!(Instant::now() < until, "all nodes know tokens, and give none");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// What the node that was never replaced says to whoever asks first.
async fn greeting(fixture: &ClientFixture) -> Result<(u16, String)> {
    let node = fixture.cluster.nodes[0].client();
    let response = node.send("GET /v2/", node.request(Method::GET, "/v2/")).await?;
    Ok((response.status, response.header("www-authenticate").unwrap_or_default().to_owned()))
}
