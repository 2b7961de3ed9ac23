//! The read cache on real nodes: rollouts, warming, purges and rollback.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until_strict;
use chaos_tests::{binary, metrics};
use futures::future::try_join_all;

const LAYER: u64 = 2 << 20;
const LIMIT: Duration = Duration::from_secs(90);
/// Blobs are cached however full the machine's disk is.
const WATERMARKS: &str = "cache.high = \"100%\"\ncache.low = \"99%\"\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulled_and_warmed_layers_reach_each_node_once_and_a_purge_deletes_them() {
    scenario("rollout", Duration::from_secs(240), rollout()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_caches_beside_the_oldest_version_which_deletes_its_copies_on_rollback() {
    if let Some(oldest) = binary::released() {
        scenario("rollout rollback", Duration::from_secs(240), rollback(oldest)).await;
    }
}

async fn rollout() -> Result<()> {
    let upstream = Upstream::start().await?;
    let config = format!("{WATERMARKS}{}", upstream.settings("docker.io"));
    let mut cluster = Cluster::start(Plan::of(4).config(&config)).await?;
    let [pulled, warmed, cached] = [(); 3].map(|()| Image::random(&[LAYER]));
    push(&cluster, &[("team/pulled", &pulled), ("team/warmed", &warmed)]).await?;
    upstream.add("library/app", "v1", &cached);
    let server = cluster.nodes[0].client.clone();

    let layers = layers_transferred(&cluster, pull(&cluster, "team/pulled", &pulled)).await?;
    ensure!(layers == 1, "one node lacks the layer, and it was transferred {layers} times");

    let (code, out, err) =
        cluster.admin.run(&server, &["warm", "--all-nodes", "team/warmed:v1", "app:v1"]).await?;
    ensure!(code == 0, "{out}{err}");
    let pulls = async {
        pull(&cluster, "team/warmed", &warmed).await?;
        pull(&cluster, "f/docker.io/library/app", &cached).await
    };
    // The cache's second replica comes from a copy, so it needs no transfer either.
    let layers = layers_transferred(&cluster, pulls).await?;
    ensure!(layers == 0, "warmed layers were transferred {layers} times");
    let hits = total(&cluster, "trow_read_cache_requests_total", &["result=\"hit\""]).await?;
    ensure!(hits >= 9.0, "{hits} hits");

    let hex = layer_hex(&pulled)?;
    let copies = || {
        cluster
            .nodes
            .iter()
            .flat_map(|node| node.copies())
            .filter(|file| file.to_string_lossy().ends_with(&hex))
            .count()
    };
    ensure!(copies() == 1, "{} copies", copies());
    let (code, out, err) = cluster.admin.run(&server, &["delete", "team/pulled", "--purge"]).await?;
    ensure!(code == 0, "{out}{err}");
    until_strict("the purge deletes the copy", LIMIT, async || Ok(copies() == 0)).await?;

    cluster.nodes[3].kill();
    let (code, out, err) = cluster.admin.run(&server, &["warm", "--all-nodes", "team/warmed:v1"]).await?;
    ensure!(code == 1 && out.contains("on n4: the node is unreachable"), "{out}{err}");
    cluster.done();
    Ok(())
}

async fn rollback(oldest: std::path::PathBuf) -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(4).config(WATERMARKS).program(oldest.clone())).await?;
    let image = Image::random(&[LAYER]);
    push(&cluster, &[("team/app", &image)]).await?;
    let hex = layer_hex(&image)?;
    let index = cluster
        .nodes
        .iter()
        .position(|node| !node.stored_blobs().contains(&hex))
        .context("all nodes have the layer")?;
    for (program, copies) in [(binary::trow(), 1), (oldest, 0)] {
        let node = &mut cluster.nodes[index];
        node.kill();
        node.command[0] = program.display().to_string();
        node.start()?;
        node.ready(LIMIT).await?;
        cluster.healthy(LIMIT).await?;
        pull(&cluster, "team/app", &image).await?;
        let node = &cluster.nodes[index];
        until_strict(&format!("the node has {copies} copies"), LIMIT, async || {
            Ok(node.copies().len() == copies)
        })
        .await?;
        ensure!(!node.stored_blobs().contains(&hex), "the copy became a replica");
    }
    cluster.done();
    Ok(())
}

async fn push(cluster: &Cluster, images: &[(&str, &Image)]) -> Result<()> {
    for (repo, image) in images {
        let pushed = image.push(&cluster.nodes[0].client(), repo, "v1").await?;
        ensure!(pushed.status == 201, "{pushed}");
    }
    cluster.settled(LIMIT).await
}

/// Pulls the image's blobs with three concurrent clients per node.
async fn pull(cluster: &Cluster, repo: &str, image: &Image) -> Result<()> {
    let pulls = cluster.nodes.iter().flat_map(|node| [node; 3]).map(async |node| {
        for (digest, _) in &image.blobs {
            let pulled = node.client().pull_blob(repo, digest).await?;
            ensure!((pulled.status, pulled.digest) == (200, *digest), "through {}: {pulled:?}", node.name);
        }
        Ok(())
    });
    try_join_all(pulls).await.map(drop)
}

/// Returns the number of layers that nodes received from each other during `work`.
async fn layers_transferred(cluster: &Cluster, work: impl Future<Output = Result<()>>) -> Result<u64> {
    let received = async || total(cluster, "trow_peer_zone_bytes_total", &["direction=\"in\""]).await;
    let before = received().await?;
    work.await?;
    Ok((received().await? - before) as u64 / LAYER)
}

async fn total(cluster: &Cluster, name: &str, labels: &[&str]) -> Result<f64> {
    let values = try_join_all(cluster.nodes.iter().map(|node| metrics::read(node, name, labels))).await?;
    Ok(values.into_iter().sum())
}

fn layer_hex(image: &Image) -> Result<String> {
    let layer = image.blobs.iter().find(|(_, content)| content.len() == LAYER).context("no layer")?;
    Ok(layer.0.hex())
}
