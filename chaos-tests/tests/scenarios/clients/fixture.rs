//! Three nodes, and the checks that all client tests share.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::tool::Tool;
use chaos_tests::{metrics, require};
use reqwest::Method;
use trow_raft_types::Digest;

/// The registry's own host name, for clients that use it as a mirror.
pub const NAME: &str = "registry.example";

/// The running nodes.
pub struct ClientFixture {
    pub cluster: Cluster,
}

/// Runs a client's test against three nodes, if the required tools are installed.
pub async fn against_three_nodes(
    name: &str,
    programs: &[&str],
    run: impl AsyncFnOnce(&mut ClientFixture) -> Result<()>,
) {
    against_prepared_nodes(name, programs, |_| Ok(()), run).await;
}

/// Like [`against_three_nodes`], with a step that configures the nodes before they start.
pub async fn against_prepared_nodes(
    name: &str,
    programs: &[&str],
    prepare: impl FnOnce(&mut Cluster) -> Result<()>,
    run: impl AsyncFnOnce(&mut ClientFixture) -> Result<()>,
) {
    if !require::tools(programs) {
        return;
    }
    let work = async {
        let plan = Plan::of(3).config(&format!("[server]\nhostnames = [\"{NAME}\"]\n"));
        let mut cluster = Cluster::prepare(plan).await?;
        prepare(&mut cluster)?;
        cluster.start_all().await?;
        let mut fixture = ClientFixture { cluster };
        run(&mut fixture).await?;
        fixture.cluster.done();
        Ok(())
    };
    scenario(name, Duration::from_secs(240), work).await;
}

impl ClientFixture {
    /// The node to push through, `host:port`.
    pub fn push(&self) -> String {
        self.cluster.nodes[0].client.clone()
    }

    /// The node to pull through, `host:port`.
    pub fn pull(&self) -> String {
        self.cluster.nodes[1].client.clone()
    }

    /// The node to delete through, `host:port`.
    pub fn delete(&self) -> String {
        self.cluster.nodes[2].client.clone()
    }

    /// The directory for the clients' home directories and for temporary files.
    pub fn dir(&self) -> &Path {
        self.cluster.root()
    }

    /// Returns a client tool, and prints its version.
    pub async fn tool(&self, name: &str, version: &[&str]) -> Result<Tool> {
        let tool = Tool::new(name, self.dir())?;
        tool.version(version).await?;
        Ok(tool)
    }

    /// The admin token, the password of `admin`.
    pub fn token(&self) -> Result<String> {
        let token =
            std::fs::read_to_string(&self.cluster.admin.token_file).context("read the admin token")?;
        Ok(token.trim().to_owned())
    }

    /// Returns the manifest that every node serves for `reference`. Checks it against `digest`, if there is one.
    pub async fn manifest(&self, repo: &str, reference: &str, digest: Option<&Digest>) -> Result<Bytes> {
        let mut found = Bytes::new();
        for node in &self.cluster.nodes {
            let response = node.client().manifest(repo, reference).await?;
            ensure!(response.status == 200, "{repo}:{reference} through {}: {response}", node.name);
            let actual = Digest::sha256(&response.body);
            ensure!(
                response.header("docker-content-digest") == Some(&actual.to_string())
                    && digest.is_none_or(|digest| *digest == actual),
                "{repo}:{reference} through {} is {actual} instead of {digest:?}",
                node.name
            );
            found = response.body;
        }
        Ok(found)
    }

    /// Checks that no node serves a manifest for `reference`.
    pub async fn gone(&self, repo: &str, reference: &str) -> Result<()> {
        for node in &self.cluster.nodes {
            let response = node.client().manifest(repo, reference).await?;
            ensure!(
                response.status == 404 && response.code().as_deref() == Some("MANIFEST_UNKNOWN"),
                "{repo}:{reference} was deleted, and {} answers {}",
                node.name,
                response.status
            );
        }
        Ok(())
    }

    /// Deletes a manifest for a client that has no delete command, and verifies the deletion.
    pub async fn remove(&self, repo: &str, digest: &Digest) -> Result<()> {
        let node = self.cluster.nodes[2].client();
        let request = node.request(Method::DELETE, &format!("/v2/{repo}/manifests/{digest}"));
        let response = node.send("DELETE manifest", request.basic_auth("admin", Some(self.token()?))).await?;
        ensure!(response.status == 202, "DELETE of {repo}@{digest}: {response}");
        self.gone(repo, &digest.to_string()).await
    }

    /// Returns the number of blob mounts, and of all other upload requests, on the node to pull through.
    pub async fn mounted(&self) -> Result<(f64, f64)> {
        let node = &self.cluster.nodes[1];
        let count = async |labels: &[&str]| metrics::read(node, "trow_http_requests_total", labels).await;
        let mounted = count(&["route=\"uploads\"", "code=\"201\""]).await?;
        Ok((mounted, count(&["route=\"uploads\""]).await? - mounted + count(&["route=\"upload\""]).await?))
    }
}

/// Parses a digest from a client's output, ignoring surrounding whitespace.
pub fn digest(text: &str) -> Result<Digest> {
    text.trim().parse().with_context(|| format!("{text:?} is no digest"))
}

/// Returns the non-empty lines of `text`, trimmed and sorted.
pub fn lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines.sort_unstable();
    lines
}
