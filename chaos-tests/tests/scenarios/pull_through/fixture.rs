//! Three nodes and the registry behind them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use chaos_tests::client::{Client, Response};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until_strict;
use reqwest::Method;
use trow_raft_types::Digest;

/// The time limit of one step, on a busy host.
pub const LIMIT: Duration = Duration::from_secs(60);
/// The time limit of a whole scenario.
pub const SCENARIO_LIMIT: Duration = Duration::from_secs(240);
/// A repository of the upstream.
pub const REPO: &str = "library/app";
/// The name of [`REPO`] in the cache.
pub const HERE: &str = "f/docker.io/library/app";

/// Settings that prevent cache eviction, even if the host's disk is nearly full.
pub const KEEPS: &str = "cache.high = \"100%\"\ncache.low = \"99%\"\n";

/// Three nodes, with a mock upstream in place of docker.io.
pub struct CacheFixture {
    pub cluster: Cluster,
    pub upstream: Upstream,
}

/// Runs a scenario. `config` is appended to the settings of docker.io.
pub async fn through_three_nodes(
    name: &str,
    config: &str,
    run: impl AsyncFnOnce(&mut CacheFixture) -> Result<()>,
) {
    scenario(name, SCENARIO_LIMIT, with_fixture(config, run)).await;
}

/// Starts the nodes and the upstream, and calls `run` with them.
pub async fn with_fixture(
    config: &str,
    run: impl AsyncFnOnce(&mut CacheFixture) -> Result<()>,
) -> Result<()> {
    let upstream = Upstream::start().await?;
    let config = format!("{KEEPS}{}{config}", upstream.settings("docker.io"));
    let cluster = Cluster::start(Plan::of(3).config(&config)).await?;
    let mut fixture = CacheFixture { cluster, upstream };
    run(&mut fixture).await?;
    fixture.cluster.done();
    Ok(())
}

impl CacheFixture {
    /// Returns a client for each node.
    pub fn clients(&mut self) -> Vec<Client> {
        self.cluster.clients()
    }

    /// Runs `trow` as the administrator on the first node. Returns its exit code, and its output and errors.
    pub async fn trow(&self, words: &str) -> Result<(i32, String)> {
        let words: Vec<&str> = words.split(' ').collect();
        let (code, output, errors) = self.cluster.admin.run(&self.cluster.nodes[0].client, &words).await?;
        Ok((code, output + &errors))
    }

    /// Waits until `trow` exits with `code` and prints all of `texts`. Returns what it printed.
    pub async fn until_prints(&self, words: &str, code: i32, texts: &[&str]) -> Result<String> {
        let last = std::cell::RefCell::default();
        let prints = async || {
            let (actual, output) = self.trow(words).await?;
            let is_expected = actual == code && texts.iter().all(|text| output.contains(text));
            last.replace(output);
            Ok(is_expected)
        };
        let waited =
            until_strict(&format!("`trow {words}` exits with {code} and prints {texts:?}"), LIMIT, prints)
                .await;
        waited.with_context(|| last.borrow().clone())?;
        Ok(last.into_inner())
    }

    /// Returns the paths of an image's manifest and blobs, each with its number of upstream GET requests.
    pub fn fetched(&self, repo: &str, image: &Image) -> Vec<(String, usize)> {
        let manifest = format!("/v2/{repo}/manifests/{}", image.digest);
        let blobs = image.blobs.iter().map(|(digest, _)| format!("/v2/{repo}/blobs/{digest}"));
        let paths = std::iter::once(manifest).chain(blobs);
        paths.map(|path| (path.clone(), self.upstream.asked("GET", &path))).collect()
    }

    /// Checks that the image's manifest and each of its blobs were fetched exactly once.
    pub fn fetched_once(&self, repo: &str, image: &Image) -> Result<()> {
        for (path, times) in self.fetched(repo, image) {
            ensure!(times == 1, "GET {path} came {times} times:\n{}", self.asked());
        }
        Ok(())
    }

    /// Waits until some node stores each of the image's blobs.
    pub async fn until_cached(&self, image: &Image) -> Result<()> {
        let is_cached = || image.blobs.iter().all(|(blob, _)| !holders(&self.cluster.nodes, blob).is_empty());
        until_strict("the image is completely cached", LIMIT, async || Ok(is_cached())).await.map(drop)
    }

    /// Returns the upstream's request log, one request per line.
    pub fn asked(&self) -> String {
        let lines: Vec<String> = self.upstream.requests().iter().map(ToString::to_string).collect();
        lines.join("\n")
    }
}

/// Sends a HEAD request for a manifest.
pub async fn head(client: &Client, repo: &str, reference: &str) -> Result<Response> {
    let request = client.request(Method::HEAD, &format!("/v2/{repo}/manifests/{reference}"));
    Ok(client.send("HEAD manifest", request).await?)
}

/// Pulls an image by its tag as containerd does: HEAD, the manifest by digest, each blob.
pub async fn pull(client: &Client, repo: &str, tag: &str, image: &Image) -> Result<()> {
    let response = head(client, repo, tag).await?;
    ensure!(response.status == 200, "HEAD of {tag} through {}: {response}", client.node);
    let digest = response.header("docker-content-digest").context("HEAD without a digest")?.to_owned();
    ensure!(
        digest == image.digest.to_string(),
        "{tag} through {} is {digest}, not {}",
        client.node,
        image.digest
    );
    let length = response.header("content-length").context("HEAD without a length")?;
    ensure!(length == image.manifest.len().to_string(), "HEAD says {length} bytes");
    let response = client.manifest(repo, &digest).await?;
    ensure!(
        response.status == 200 && response.body == image.manifest,
        "GET of {digest} through {}: {response}",
        client.node
    );
    for (digest, content) in &image.blobs {
        let pulled = client.pull_blob(repo, digest).await?;
        ensure!(
            (pulled.status, pulled.len, pulled.digest) == (200, content.len(), *digest),
            "the blob {digest} through {}: {pulled:?}",
            client.node
        );
    }
    Ok(())
}

/// Returns the nodes that store a blob on disk.
pub fn holders(nodes: &[Node], digest: &Digest) -> Vec<String> {
    let hex = digest.hex();
    nodes.iter().filter(|node| node.stored_blobs().contains(&hex)).map(|node| node.name.clone()).collect()
}

/// Builds an index from images and their architectures.
pub fn index(images: &[(&Image, &str)]) -> Bytes {
    let entry = |(image, architecture): &(&Image, &str)| {
        serde_json::json!({
            "mediaType": chaos_tests::image::MANIFEST, "digest": image.digest.to_string(),
            "size": image.manifest.len(), "platform": {"os": "linux", "architecture": architecture},
        })
    };
    let index = serde_json::json!({
        "schemaVersion": 2, "mediaType": chaos_tests::layout::INDEX,
        "manifests": images.iter().map(entry).collect::<Vec<_>>(),
    });
    index.to_string().into()
}
