//! Pushed layers that have `urls`, as Windows base layers do.
//!
//! Below feature level 10 the metadata does not record that a manifest uses such a layer. The upgrade must add that before
//! garbage collection runs.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use chaos_tests::audit;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::MANIFEST;
use chaos_tests::report::scenario;
use chaos_tests::wait::until;
use serde_json::{Value, json};
use trow_raft_types::{Algorithm, Digest};

use super::opened::{alone, risen};
use super::record::get;
use super::writer::{Writer, digest, text};
use super::{archive, review, write};

/// The last release below level 10.
const RELEASE: &str = "38ee025d";
const TAGGED: &str = "windows/tagged";
/// Its image is deleted, and can still be restored.
const DELETED: &str = "windows/deleted";
const LAYER_TYPES: [&str; 2] =
    ["application/vnd.oci.image.layer.v1.tar", "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"];
const LIMIT: Duration = Duration::from_secs(60);

fn layer(repo: &str, media_type: &str) -> Bytes {
    text(&format!("{repo} {media_type}"), 3_000)
}

/// A blob that no manifest ever used.
fn garbage() -> Bytes {
    text("garbage", 3_000)
}

fn short_grace() -> String {
    format!("gc.grace = \"1s\"\ngc.interval = \"1s\"\n{}", write::offline())
}

impl Writer {
    /// Writes a tagged and a deleted image with foreign layers, and a blob for garbage collection.
    pub async fn foreign_layers(&mut self) -> Result<()> {
        self.blob(TAGGED, Algorithm::Sha256, garbage()).await?;
        self.foreign_image(TAGGED).await?;
        let deleted = self.foreign_image(DELETED).await?;
        self.delete(&format!("/v2/{DELETED}/manifests/{}", digest(&deleted))).await?;
        self.record.bytes.remove(&format!("/v2/{DELETED}/manifests/v1"));
        Ok(())
    }

    async fn foreign_image(&mut self, repo: &str) -> Result<Value> {
        let config = self.blob(repo, Algorithm::Sha256, text(repo, 100)).await?;
        let mut layers = Vec::new();
        for media_type in LAYER_TYPES {
            let mut descriptor = self.blob(repo, Algorithm::Sha256, layer(repo, media_type)).await?;
            descriptor["mediaType"] = json!(media_type);
            descriptor["urls"] = json!(["https://layers.example/base"]);
            layers.push(descriptor);
        }
        let manifest =
            json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers });
        self.manifest(repo, MANIFEST, &manifest, &["v1"]).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_layer_with_urls_from_level_9_survives_garbage_collection() {
    scenario("foreign-layer-tagged", Duration::from_secs(180), async {
        // The grace period ends several times over before the level rises.
        let mut cluster =
            upgraded(Plan::of(3).config(&short_grace()).env("TROW_CLUSTER_LEVEL_DELAY", "5s")).await?;
        collect_garbage(&cluster).await?;
        assert_pulls(&mut cluster, TAGGED).await?;
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_deleted_at_level_9_keeps_its_layers_with_urls_once_it_is_restored() {
    scenario("foreign-layer-deleted", Duration::from_secs(180), async {
        let mut cluster = upgraded(Plan::of(1).config(&write::offline())).await?;
        let (code, _, error) = cluster.admin.run(&cluster.nodes[0].client, &["undelete", DELETED]).await?;
        ensure!(code == 0, "trow undelete exited with {code}: {error}");
        // Only now, or the time to restore the image would have run out.
        cluster.nodes[0].kill();
        std::fs::write(cluster.root().join("trow.toml"), short_grace())?;
        cluster.start_all().await?;
        collect_garbage(&cluster).await?;
        assert_pulls(&mut cluster, DELETED).await?;
        assert_pulls(&mut cluster, TAGGED).await?;
        cluster.done();
        Ok(())
    })
    .await;
}

/// Starts the present version on the fixture, and waits until the level has risen.
async fn upgraded(plan: Plan) -> Result<Cluster> {
    let single = plan.nodes == 1;
    let mut cluster = Cluster::prepare(plan).await?;
    review::listen(&mut cluster)?;
    if single {
        alone(&mut cluster)?;
    }
    archive::unpack(&cluster, RELEASE, if single { "one" } else { "three" })?;
    let garbage = Digest::sha256(&garbage());
    ensure!(cluster.nodes[0].file_of(&garbage).exists(), "the fixture has no garbage");
    cluster.start_all().await?;
    risen(&mut cluster).await?;
    Ok(cluster)
}

/// Runs `trow gc run` until the garbage is on no disk. It collects nothing while manifests are being migrated.
async fn collect_garbage(cluster: &Cluster) -> Result<()> {
    let garbage = Digest::sha256(&garbage());
    until("the garbage is collected", LIMIT, async || {
        let (code, _, error) = cluster.admin.run(&cluster.nodes[0].client, &["gc", "run"]).await?;
        ensure!(code == 0, "trow gc run exited with {code}: {error}");
        Ok(cluster.nodes.iter().all(|node| !node.file_of(&garbage).exists()))
    })
    .await
    .map(drop)
}

async fn assert_pulls(cluster: &mut Cluster, repo: &str) -> Result<()> {
    for client in cluster.clients() {
        get(&client, &format!("/v2/{repo}/manifests/v1"), 200).await?;
        for media_type in LAYER_TYPES {
            audit::blob(&client, repo, &Digest::sha256(&layer(repo, media_type))).await?;
        }
    }
    Ok(())
}
