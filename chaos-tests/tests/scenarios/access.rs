//! Repository permissions, robot accounts and immutable tags, on real nodes.

mod commands;
mod defaults;
mod history;
mod robots;
mod table;
mod ways_around;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::client::{Client, Response};
use chaos_tests::cluster::Plan;
use chaos_tests::test_cluster::TestCluster;
use reqwest::Method;

use crate::pull_through::private::WONDERLAND;

/// Of alice and of bob.
const PASSWORD: &str = "wonderland";

/// Nodes with these `settings` that have the users alice and bob. `[auth]` comes last in their file.
fn with_users(nodes: usize, dir: &Path, settings: &str) -> Result<Plan> {
    let users = dir.join("users");
    std::fs::write(&users, format!("{WONDERLAND}\n{}\n", WONDERLAND.replace("alice", "bob")))?;
    Ok(Plan::of(nodes).config(&format!("{settings}\n[auth]\nhtpasswd = {users:?}\n")))
}

fn logged_in(node: &Client, name: &str, password: &str) -> Client {
    node.clone().authorized(&format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}"))))
}

fn admin(fixture: &TestCluster, node: usize) -> Result<Client> {
    Ok(logged_in(
        &fixture.nodes[node],
        "admin",
        std::fs::read_to_string(&fixture.cluster.admin.token_file)?.trim(),
    ))
}

async fn ask(client: &Client, method: Method, path: &str) -> Result<Response> {
    Ok(client.send(path, client.request(method, path)).await?)
}

async fn get(client: &Client, path: &str) -> Result<u16> {
    Ok(ask(client, Method::GET, path).await?.status)
}

/// A client of `node` with the token that `client` gets for `scope`.
async fn with_token(client: &Client, scope: &str, node: &Client) -> Result<Client> {
    let response = ask(client, Method::GET, &format!("/v2/token?scope={scope}")).await?;
    ensure!(response.status == 200, "no token: {response}");
    let reply: serde_json::Value = serde_json::from_slice(&response.body)?;
    Ok(node.clone().authorized(&format!("Bearer {}", reply["token"].as_str().context("a token")?)))
}

/// Writes a file beside the cluster, and returns its path.
fn file(fixture: &TestCluster, name: &str, text: &str) -> Result<String> {
    let path = fixture.cluster.root().join(name);
    std::fs::write(&path, text)?;
    Ok(path.display().to_string())
}

async fn set(fixture: &TestCluster, document: &str) -> Result<()> {
    fixture.expect_exit(0, &format!("access set {}", file(fixture, "access.yaml", document)?)).await.map(drop)
}

/// Runs `trow robot WORDS`, and returns the secret.
async fn secret(fixture: &TestCluster, words: &str) -> Result<String> {
    Ok(fixture.json(&format!("robot {words}")).await?["secret"].as_str().context("a secret")?.to_owned())
}
