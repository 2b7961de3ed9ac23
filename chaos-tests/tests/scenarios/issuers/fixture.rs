//! Three nodes that trust an OIDC provider on loopback, and an image that only its tokens may pull.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::client::{Client, Response};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::issuer::Issuer;
use chaos_tests::metrics;
use chaos_tests::wait::until;
use serde_json::json;

pub const LIMIT: Duration = Duration::from_secs(120);
pub const WAIT_LIMIT: Duration = Duration::from_secs(30);
pub const REPO: &str = "acme/app";

const RULES: &str = r#"
groups:
  ci:
    - { issuer: github, claims: { repository_owner_id: "1234", ref: refs/heads/main } }
  people:
    - { issuer: github, claims: { email: alice@example.com } }
rules:
  - { who: ["group:ci"], can: [push], repos: [acme/**] }
  - { who: ["group:people"], can: [pull], repos: [acme/**] }
"#;

pub struct OidcFixture {
    pub cluster: Cluster,
    pub issuer: Issuer,
}

impl OidcFixture {
    /// Starts the nodes, and waits until each has prefetched the OIDC provider's keys.
    pub async fn start(plan: Plan) -> Result<OidcFixture> {
        let fixture = OidcFixture { cluster: Cluster::start(plan).await?, issuer: Issuer::start().await? };
        fixture.set(&fixture.issuer.entry(), 0).await?;
        fixture.until("trow_issuer_keys", |keys| keys == 1.0).await?;
        let client = with_password(fixture.cluster.nodes[0].client(), &fixture.issuer.token(json!({})));
        let pushed = Image::random(&[1000]).push(&client, REPO, "v1").await?;
        ensure!(pushed.status == 201, "a push with a token is answered {pushed}");
        Ok(fixture)
    }

    /// Sets the access policy with `entry` for the provider `github`. Expects the exit code `code`, and returns the
    /// output.
    pub async fn set(&self, entry: &str, code: i32) -> Result<String> {
        // The same text again would be no new revision.
        let comment = rand::random::<u64>();
        let text = format!("version: 1\nissuers:\n  github: {entry}{RULES}# {comment}\n");
        let file = self.write("access.yaml", &text)?;
        self.run(code, &["access", "set", &file]).await
    }

    pub async fn run(&self, code: i32, words: &[&str]) -> Result<String> {
        let (ended, out, err) = self.cluster.admin.run(&self.cluster.nodes[0].client, words).await?;
        eprintln!("$ trow {}\n{err}{out}", words.join(" "));
        ensure!(ended == code, "trow {words:?} ends with {ended}");
        Ok(err + &out)
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<String> {
        let file = self.cluster.root().join(name);
        std::fs::write(&file, text)?;
        Ok(file.display().to_string())
    }

    pub async fn pull(&self, node: usize, password: &str) -> Result<Response> {
        Ok(with_password(self.cluster.nodes[node].client(), password).manifest(REPO, "v1").await?)
    }

    /// Checks that a pull returns `status` and a body containing `words` on every node.
    pub async fn expect_status(&self, password: &str, status: u16, words: &str) -> Result<()> {
        for node in 0..self.cluster.nodes.len() {
            let response = self.pull(node, password).await?;
            let body = String::from_utf8_lossy(&response.body);
            ensure!(response.status == status && body.contains(words), "not {status} {words:?}: {response}");
            ensure!(!body.contains("127.0.0.1"), "a client is told an address: {response}");
        }
        Ok(())
    }

    /// Waits until one of the provider's metrics meets a condition on every node.
    pub async fn until(&self, name: &str, is_so: fn(f64) -> bool) -> Result<()> {
        for node in &self.cluster.nodes {
            until(name, WAIT_LIMIT, async || {
                Ok(is_so(metrics::read(node, name, &["issuer=\"github\""]).await?))
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the file in which a node caches the provider's keys.
    pub fn key_file(&self, node: usize) -> Result<PathBuf> {
        let files = std::fs::read_dir(self.cluster.nodes[node].data_dir.join("issuers"))?;
        let mut paths = files.flatten().map(|file| file.path());
        paths.find(|path| path.extension() == Some("json".as_ref())).context("the node keeps no keys")
    }

    /// Returns the lines of a node's log that contain `words`.
    pub fn logged(&self, node: usize, words: &str) -> Result<Vec<String>> {
        let log = std::fs::read_to_string(&self.cluster.nodes[node].log)?;
        Ok(log.lines().filter(|line| line.contains(words)).map(str::to_owned).collect())
    }
}

pub fn with_password(client: Client, password: &str) -> Client {
    client.authorized(&format!("Basic {}", BASE64_STANDARD.encode(format!("anonymous:{password}"))))
}
