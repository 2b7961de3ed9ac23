//! Two registries that share nothing but a directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::tool::Tool;
use serde_json::Value;
use tokio::process::Command;

/// A single-node registry.
pub struct AirGapSite {
    pub cluster: Cluster,
    pub address: String,
    pub client: Client,
    /// The working directory of commands, shared by both sites.
    pub dir: PathBuf,
}

/// Runs a scenario with a connected site and an air-gapped one.
pub async fn with_two_sites(name: &str, run: impl AsyncFnOnce(&AirGapSite, &AirGapSite) -> Result<()>) {
    scenario(name, Duration::from_secs(300), async {
        let dir = tempfile::tempdir()?;
        let (outside, inside) =
            tokio::try_join!(AirGapSite::start(dir.path()), AirGapSite::start(dir.path()))?;
        run(&outside, &inside).await?;
        outside.cluster.done();
        inside.cluster.done();
        Ok(())
    })
    .await;
}

impl AirGapSite {
    async fn start(dir: &Path) -> Result<Self> {
        let cluster = Cluster::start(Plan::of(1).config("upstream.offline = true\n")).await?;
        let (address, client) = (cluster.nodes[0].client.clone(), cluster.nodes[0].client());
        Ok(AirGapSite { cluster, address, client, dir: dir.to_owned() })
    }

    /// Returns a `trow` command with the arguments in `line`, authenticated as this site's administrator.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.cluster.admin.program);
        command.args(line.split(' ')).current_dir(&self.dir).kill_on_drop(true);
        command.env("TROW_SERVER", format!("http://{}", self.address));
        command.env("TROW_TOKEN_FILE", &self.cluster.admin.token_file);
        command
    }

    /// Runs a command that must succeed, and returns its report.
    pub async fn trow(&self, line: &str) -> Result<Value> {
        let output = self.command(line).args(["--output", "json"]).output().await?;
        ensure!(output.status.success(), "trow {line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Runs a command that must exit with `code` and print `why`.
    pub async fn expect_failure(&self, line: &str, code: i32, why: &str) -> Result<()> {
        let output = self.command(line).output().await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(code) && said.contains(why),
            "trow {line}: {}: {said}",
            output.status
        );
        Ok(())
    }

    /// Runs a shell command in the shared directory, with `trow` as this site's administrator. Returns all output.
    pub async fn shell(&self, line: &str) -> Result<String> {
        let script = format!("set -euo pipefail; trow() {{ \"$TROW\" \"$@\"; }}; {{ {line}; }} 2>&1");
        let shell = Tool::new("bash", &self.dir)?
            .env("TROW", &self.cluster.admin.program.display().to_string())
            .env("TROW_SERVER", &format!("http://{}", self.address))
            .env("TROW_TOKEN_FILE", &self.cluster.admin.token_file.display().to_string());
        shell.run(&["-c", &format!("cd ..; {script}")]).await
    }

    /// Lets anyone push, and makes the tags that match `pattern` immutable.
    pub async fn make_immutable(&self, pattern: &str) -> Result<()> {
        let rules = "rules: [{who: [anyone], can: [push], repos: ['**']}]";
        let policy = format!("version: 1\n{rules}\nimmutable: [{{repos: ['**'], tags: ['{pattern}']}}]");
        std::fs::write(self.dir.join("access.yaml"), policy)?;
        self.shell("trow access set access.yaml").await.map(drop)
    }

    pub async fn push(&self, image: &Image, repo: &str, reference: &str) -> Result<()> {
        let response = image.push(&self.client, repo, reference).await?;
        ensure!(response.status == 201, "push to {repo}: {response:?}");
        Ok(())
    }

    /// Pulls an image and compares every byte.
    pub async fn has(&self, image: &Image, repo: &str, reference: &str) -> Result<()> {
        ensure!(
            self.client.manifest(repo, reference).await?.body == image.manifest,
            "{repo} lacks {reference}"
        );
        for (digest, _) in &image.blobs {
            ensure!(self.client.pull_blob(repo, digest).await?.digest == *digest, "{repo} lacks {digest}");
        }
        Ok(())
    }

    pub async fn lacks(&self, repo: &str, reference: &str) -> Result<()> {
        ensure!(self.client.manifest(repo, reference).await?.status == 404, "{repo} has {reference}");
        Ok(())
    }
}
