//! Writes one of each kind of persistent object through the API, while nodes restart.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Cluster;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::layout::INDEX;
use chaos_tests::upstream::Upstream;
use rustix::process::Signal;
use serde_json::{Value, json};
use trow_raft_types::{Algorithm, Digest};

use super::record::{Record, administered, get, now};
use super::review::Hooks;
use super::writer::{Writer, digest, expect, text};

/// The upstream registry's host name.
pub const THEIRS: &str = "registry.example";
/// The cluster's own host name.
pub const OURS: &str = "registry.trow.test";
const LIMIT: Duration = Duration::from_secs(30);

/// Returns settings that set the cluster's host name and prevent cache eviction.
pub fn settings(more: &str) -> String {
    format!("cache.high = \"100%\"\ncache.low = \"99%\"\n[server]\nhostnames = [\"{OURS}\"]\n{more}")
}

/// Like [`settings`], with an upstream registry.
pub fn with_upstream(upstream: &Upstream) -> String {
    settings(&upstream.settings(THEIRS))
}

/// Like [`settings`], without requests to upstream registries.
pub fn offline() -> String {
    settings("[upstream]\noffline = true\n")
}

/// Writes all fixture data, and stops the nodes. Of three nodes, one misses the last push, and one stops gracefully.
/// With `packs_backup`, a backup from before that push becomes a fixture.
pub async fn everything(cluster: &mut Cluster, upstream: &Upstream, packs_backup: bool) -> Result<Record> {
    cluster.start_all().await?;
    let token = std::fs::read_to_string(&cluster.admin.token_file)?.trim().to_owned();
    let mut writer = Writer::new(cluster.clients(), token, now()?);
    writer.own().await?;
    writer.foreign_layers().await?;
    let last = cluster.nodes.len() - 1;
    cluster.nodes[last].kill();
    cluster.start_all().await?;
    writer.others(cluster, upstream).await?;
    writer.imported(cluster).await?;
    writer.migration(cluster, upstream).await?;
    writer.admission(cluster).await?;
    writer.sso(cluster).await?;
    writer.scan(cluster).await?;
    stop(cluster, 0)?;
    cluster.start_all().await?;
    writer.migration_progress().await?;
    writer.lists(cluster).await?;
    writer.record.read_back(cluster).await.context("before the end")?;
    if packs_backup {
        super::backup::pack(cluster, &writer.record).await?;
    }

    if last > 0 {
        cluster.nodes[last].kill();
        writer.nodes.truncate(last);
    }
    writer.image("team/late", "late", 2_000, &["v1"]).await?;
    if last > 0 {
        stop(cluster, last - 1)?;
    }
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    Ok(writer.record)
}

/// Stops a node gracefully.
pub fn stop(cluster: &mut Cluster, index: usize) -> Result<()> {
    let node = &mut cluster.nodes[index];
    node.signal(Signal::TERM);
    let status = tokio::task::block_in_place(|| node.wait(LIMIT))?;
    ensure!(status.is_some_and(|status| status.success()), "{} ended with {status:?}", node.name);
    Ok(())
}

impl Writer {
    /// Images, tags, an index, what refers to an image, and what was deleted.
    async fn own(&mut self) -> Result<()> {
        let repo = "team/app";
        // Of more than one piece with a checksum of its own.
        let one = self.image(repo, "one", 600_000, &["v1", "latest"]).await?;
        let two = self.image(repo, "two", 3_000, &["v2", "latest"]).await?;
        let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [one, two] });
        self.manifest(repo, INDEX, &index, &["both"]).await?;
        self.blob(repo, Algorithm::Sha512, text("by another algorithm", 500)).await?;
        let note = self.blob(repo, Algorithm::Sha256, text("a note", 300)).await?;
        let artifact = json!({
            "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": "application/vnd.example.note",
            "config": note, "layers": [note], "subject": one,
        });
        self.manifest(repo, MANIFEST, &artifact, &[]).await?;
        let referrers = [&one, &two].map(|image| format!("/v2/{repo}/referrers/{}", digest(image)));
        for path in referrers.into_iter().chain([format!("/v2/{repo}/tags/list")]) {
            self.record.lists.insert(path, Value::Null);
        }

        let old = self.image("team/old", "old", 3_000, &["v1"]).await?;
        self.delete("/v2/team/old/manifests/v1").await?;
        self.delete(&format!("/v2/team/old/manifests/{}", digest(&old))).await?;
        let layer = Digest::sha256(&text("old", 3_000));
        self.delete(&format!("/v2/team/old/blobs/{layer}")).await
    }

    /// An image of the registry behind the cluster, cached and pinned.
    async fn others(&mut self, cluster: &Cluster, upstream: &Upstream) -> Result<()> {
        let (image, repo) = (Image::random(&[4_000]), format!("f/{THEIRS}/library/app"));
        upstream.add("library/app", "v1", &image);
        for reference in ["v1".to_owned(), image.digest.to_string()] {
            expect(self.next().manifest(&repo, &reference).await?, 200)?;
            self.keep(format!("/v2/{repo}/manifests/{reference}"), image.digest, Some(MANIFEST), None);
        }
        for (digest, _) in &image.blobs {
            let path = format!("/v2/{repo}/blobs/{digest}");
            get(&self.next(), &path, 200).await?;
            self.keep(path, *digest, None, None);
        }
        let server = &cluster.nodes[0].client;
        let pinned = format!("{THEIRS}/library/app:v1");
        let (code, _, error) = cluster.admin.run(server, &["cache", "pin", &pinned]).await?;
        ensure!(code == 0, "trow cache pin: {error}");
        // It is recorded, and its blobs are put on a disk, behind the answers.
        let until = Instant::now() + LIMIT;
        loop {
            let (_, out, _) = cluster.admin.run(server, &["cache", "list", "--output", "json"]).await?;
            let listed: Value = serde_json::from_str(&out)?;
            let image = &listed["images"][0];
            if image["tags"] == json!(["v1"]) && image["cached_bytes"] == image["size"] {
                return Ok(());
            }
            ensure!(Instant::now() < until, "it is not cached: {listed}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Notes what the cluster says of all that.
    async fn lists(&mut self, cluster: &mut Cluster) -> Result<()> {
        let client = self.next();
        for (path, list) in &mut self.record.lists {
            *list = serde_json::from_slice(&get(&client, path, 200).await?.body)?;
        }
        for path in ["/-/trow/v1/policy", "/-/trow/v1/cache"] {
            let document = administered(&client, path, &self.token).await?;
            self.record.administered.insert(path.to_owned(), document);
        }
        let status = cluster.admin.status(&client).await?;
        self.record.level = status["level"].as_u64().context("a level")?;
        if self.record.level >= trow_raft_types::command::HISTORY_LEVEL.into() {
            let history = administered(&client, "/-/trow/v1/policy/history", &self.token).await?;
            let earlier = format!("/-/trow/v1/policy?revision={}", history["revisions"][1]["revision"]);
            let document = administered(&client, &earlier, &self.token).await?;
            self.record
                .administered
                .extend([("/-/trow/v1/policy/history".to_owned(), history), (earlier, document)]);
        }
        self.record.authority = Hooks::of(cluster).await?.bundle;
        Ok(())
    }
}
