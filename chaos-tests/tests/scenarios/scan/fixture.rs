//! A cluster with scanning enabled, a stand-in for ghcr.io, and a robot account for the worker.

use std::path::PathBuf;

use anyhow::{Context, Result};
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::process::Node;
use chaos_tests::scan::{Advisory, DATABASE, JAVA_DATABASE, Scanner};
use chaos_tests::test_cluster::{TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;
use serde_json::Value;

use crate::released::review;

/// The registry's own host name.
pub const HOST: &str = "trow.example.com";
const ACCESS: &str = "version: 1
rules:
  - { who: [anyone], can: [push, delete], repos: [team-a/**, f/**] }
  - { who: [robot+scan], cluster: [scan] }
  - { who: [robot+b], can: [pull], repos: [team-b/**] }
  - { who: [robot+viewer], cluster: [view] }
";

pub struct Registry {
    pub fixture: TestCluster,
    pub ghcr: Upstream,
    worker_secret: PathBuf,
}

impl Registry {
    pub async fn start(nodes: usize) -> Result<Registry> {
        let ghcr = Upstream::start().await?;
        let config = format!(
            "scan.enabled = true\nscan.platforms = ['linux/amd64']\nserver.hostnames = ['{HOST}']\n\
             cache.high = '100%'\ncache.low = '99%'\n{}",
            ghcr.settings("ghcr.io")
        );
        let mut cluster = Cluster::prepare(Plan::of(nodes).config(&config)).await?;
        review::listen(&mut cluster)?;
        cluster.start_all().await?;
        let fixture = TestCluster { nodes: cluster.clients(), cluster };
        let mut registry = Registry { fixture, ghcr, worker_secret: PathBuf::new() };
        registry.worker_secret = registry.robot("scan").await?;
        registry.set("access", ACCESS, 0).await?;
        Ok(registry)
    }

    /// Creates a robot account, and returns its token file.
    pub async fn robot(&self, name: &str) -> Result<PathBuf> {
        let created = self.fixture.json(&format!("robot create {name} --expires 1d")).await?;
        let file = self.fixture.cluster.root().join(format!("{name}.secret"));
        std::fs::write(&file, format!("robot+{name}:{}", created["secret"].as_str().context("a secret")?))?;
        Ok(file)
    }

    pub fn admin(&self) -> Result<Client> {
        let token = std::fs::read_to_string(&self.fixture.cluster.admin.token_file)?;
        Ok(self.fixture.nodes[0].clone().authorized(&format!("Bearer {}", token.trim())))
    }

    /// Sets a policy, expects this exit code, and returns the output.
    pub async fn set(&self, command: &str, policy: &str, code: i32) -> Result<String> {
        let file = self.fixture.cluster.root().join("policy.yaml");
        std::fs::write(&file, policy)?;
        self.fixture.expect_exit(code, &format!("{command} set {}", file.display())).await
    }

    /// Publishes both databases, and starts a worker for the first node.
    pub fn start_worker(&self, scanner: &Scanner, advisories: &[Advisory]) -> Result<Node> {
        scanner.database(advisories)?.publish(&self.ghcr, DATABASE.0, DATABASE.1)?;
        scanner.java_database()?.publish(&self.ghcr, JAVA_DATABASE.0, JAVA_DATABASE.1)?;
        scanner.start_worker(&self.fixture.cluster.nodes[0].client, &self.worker_secret)
    }

    /// Imports an image or a database under an upstream name.
    pub async fn import(&self, artifact: &chaos_tests::scan::Artifact, name: &str) -> Result<()> {
        let dir = tempfile::tempdir()?;
        artifact.write_layout(dir.path(), name)?;
        self.fixture
            .expect_exit(0, &format!("import {} --upstream --overwrite", dir.path().display()))
            .await
            .map(drop)
    }

    /// Waits until a search finds this many images.
    pub async fn until_found(&self, id: &str, count: usize) -> Result<std::time::Duration> {
        let matches =
            async || Ok(self.fixture.json(&format!("vulns {id}")).await?["coverage"]["matches"] == count);
        until(&format!("{count} images have {id}"), 3 * WAIT_LIMIT, matches).await
    }

    /// Returns the IDs that `trow scan image` lists.
    pub async fn ids(&self, image: &str) -> Result<Vec<String>> {
        let scan = self.fixture.json(&format!("scan image {image}")).await?;
        let id = |finding: &Value| finding["id"].as_str().unwrap_or_default().to_owned();
        Ok(scan["findings"].as_array().context("findings")?.iter().map(id).collect())
    }
}
