//! The common fixture of the scenarios: a running cluster, with a client for each node and the CLI.

pub mod replication;

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::audit;
use crate::client::Client;
use crate::cluster::{Cluster, Plan};
use crate::image::Image;
use crate::load::Acked;
use crate::wait::until;

/// The time limit of a scenario.
pub const LIMIT: Duration = Duration::from_secs(240);
/// The time limit of one wait in a scenario.
pub const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// A running cluster and its clients.
pub struct TestCluster {
    /// The nodes.
    pub cluster: Cluster,
    /// A client of each node. Commands and pushes go through the first.
    pub nodes: Vec<Client>,
}

impl TestCluster {
    /// Starts the cluster that `plan` describes.
    pub async fn start(plan: Plan) -> Result<TestCluster> {
        let mut cluster = Cluster::start(plan).await?;
        Ok(TestCluster { nodes: cluster.clients(), cluster })
    }

    /// Runs `trow`, checks that it exits with `code`, and returns its standard error followed by its standard output.
    pub async fn expect_exit(&self, code: i32, words: &str) -> Result<String> {
        let arguments: Vec<&str> = words.split(' ').collect();
        let (ended, out, err) = self.cluster.admin.run(&self.cluster.nodes[0].client, &arguments).await?;
        ensure!(ended == code, "trow {words} ends with {ended}: {out}{err}");
        Ok(err + &out)
    }

    /// Like [`Self::expect_exit`], and checks that the output contains `text`.
    pub async fn expect_output(&self, code: i32, words: &str, text: &str) -> Result<()> {
        let said = self.expect_exit(code, words).await?;
        eprintln!("$ trow {words}\n{said}");
        ensure!(said.contains(text), "trow {words} does not say {text:?}");
        Ok(())
    }

    /// Runs `trow` with `--output json`, and parses the output.
    pub async fn json(&self, words: &str) -> Result<Value> {
        // The JSON is the last line, after any standard error.
        let said = self.expect_exit(0, &format!("{words} --output json")).await?;
        Ok(serde_json::from_str(said.lines().last().unwrap_or_default())?)
    }

    /// Pushes a new image of two blobs and 10,064 bytes.
    pub async fn push(&self, repo: &str, tag: &str) -> Result<Image> {
        let image = Image::random(&[10_000]);
        let response = image.push(&self.nodes[0], repo, tag).await?;
        ensure!(response.status == 201, "a push is answered {response}");
        Ok(image)
    }

    /// Pulls the whole image by its tag through every node, and verifies it.
    pub async fn pulls(&self, repo: &str, tag: &str, image: &Image) -> Result<()> {
        for node in &self.nodes {
            let response = node.manifest(repo, tag).await?;
            ensure!(response.body == image.manifest, "{repo}:{tag} is {response}");
        }
        let blobs: Vec<_> =
            image.blobs.iter().map(|(digest, _)| Acked::Blob(repo.to_owned(), *digest)).collect();
        audit::everything(&self.nodes, &blobs).await.map(drop)
    }

    /// Returns the number of the image's blob files across all nodes.
    pub fn files(&self, image: &Image) -> usize {
        let held = self.cluster.nodes.iter().flat_map(|node| node.stored_blobs());
        held.filter(|file| image.blobs.iter().any(|(digest, _)| file.ends_with(&digest.hex()))).count()
    }

    /// Waits until no node stores any of the image's blobs.
    pub async fn until_gone(&self, image: &Image) -> Result<()> {
        until("no node has its files", WAIT_LIMIT, async || Ok(self.files(image) == 0)).await.map(drop)
    }

    /// Stops the nodes and deletes their files. Call it when the scenario has passed.
    pub fn done(self) -> Result<()> {
        self.cluster.done();
        Ok(())
    }
}
