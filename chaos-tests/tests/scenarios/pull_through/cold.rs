//! Many clients concurrently request content that is not cached.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::report::scenario_alone;
use chaos_tests::upstream::{Effect, Kind, Rule};
use chaos_tests::wait::until_strict;
use tokio::task::JoinSet;

use super::fixture::{CacheFixture, HERE, LIMIT, REPO, SCENARIO_LIMIT, holders, index, pull, with_fixture};

const PULLS: usize = 200;

/// Runs alone because the pulls saturate two cores. With less CPU, requests between nodes time out, and a node that
/// cannot reach the fetcher correctly fails over and sends a second request upstream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_hundred_cold_pulls_ask_upstream_once_for_each_object() {
    scenario_alone("cold pulls", SCENARIO_LIMIT, with_fixture("", run)).await;
}

async fn run(fixture: &mut CacheFixture) -> Result<()> {
    let image = Image::random(&[1 << 20, 300_000, 40_000]);
    fixture.upstream.add(REPO, "v1", &image);
    // Slow enough that all of them wait for the same bytes.
    fixture.upstream.rule(Rule::new(Effect::Delayed(Duration::from_millis(200))).kind(Kind::Manifest));
    fixture.upstream.rule(Rule::new(Effect::Slow(Duration::from_millis(50))).kind(Kind::Blob));
    let (clients, began) = (fixture.clients(), Instant::now());
    let mut pulls = JoinSet::new();
    for number in 0..PULLS {
        let (client, image) = (clients[number % clients.len()].clone(), image.clone());
        pulls.spawn(async move { pull(&client, HERE, "v1", &image).await });
    }
    while let Some(pulled) = pulls.join_next().await {
        pulled??;
    }
    let objects = image.blobs.len() + 1;
    let gets = fixture.upstream.count("GET", Kind::Manifest) + fixture.upstream.count("GET", Kind::Blob);
    let heads = fixture.upstream.count("HEAD", Kind::Manifest);
    let mut peaks = Vec::new();
    for node in &fixture.cluster.nodes {
        peaks.push(node.peak_memory()? >> 20);
    }
    eprintln!(
        "{PULLS} cold pulls over three nodes in {:.1} s: {gets} upstream GETs for {objects} objects, {heads} HEADs; \
         at most {peaks:?} MiB resident",
        began.elapsed().as_secs_f64()
    );
    fixture.fetched_once(REPO, &image)?;
    ensure!(gets == objects, "{gets} GETs for {objects} objects:\n{}", fixture.asked());
    ensure!(heads <= 1, "{heads} HEADs of one tag:\n{}", fixture.asked());

    // One node more than the one that fetched has each blob, so that the loss of one loses nothing.
    until_strict("each blob is on two nodes", LIMIT, async || {
        Ok(image.blobs.iter().all(|(digest, _)| holders(&fixture.cluster.nodes, digest).len() >= 2))
    })
    .await?;
    ensure!(fixture.upstream.count("GET", Kind::Blob) == image.blobs.len(), "a copy came from upstream");

    one_architecture(fixture).await
}

/// Of an index nothing is fetched that nobody asks for.
async fn one_architecture(fixture: &mut CacheFixture) -> Result<()> {
    fixture.upstream.clear_rules();
    fixture.upstream.clear_log();
    let (ours, others) = (Image::random(&[50_000]), Image::random(&[60_000]));
    for (tag, image) in [("ours", &ours), ("others", &others)] {
        fixture.upstream.add("library/multi", tag, image);
    }
    fixture.upstream.add_manifest(
        "library/multi",
        Some("v1"),
        index(&[(&ours, "amd64"), (&others, "arm64")]),
    );
    let (here, client) = ("f/docker.io/library/multi", &fixture.clients()[1]);
    let response = super::fixture::head(client, here, "v1").await?;
    ensure!(response.status == 200, "HEAD of the index: {response}");
    ensure!(
        fixture.upstream.count("GET", Kind::Manifest) == 0
            && fixture.upstream.count("HEAD", Kind::Manifest) == 1,
        "a HEAD costs one HEAD:\n{}",
        fixture.asked()
    );
    ensure!(client.manifest(here, "v1").await?.status == 200, "GET of the index");
    ensure!(client.manifest(here, &ours.digest.to_string()).await?.status == 200, "GET of the image");
    for (digest, _) in &ours.blobs {
        ensure!(client.pull_blob(here, digest).await?.digest == *digest, "{digest} is wrong");
    }
    let wanted = [format!("manifests/{}", others.digest), format!("blobs/{}", others.blobs[0].0)];
    let seen = fixture.asked();
    ensure!(!wanted.iter().any(|part| seen.contains(part)), "what nobody asked for was fetched:\n{seen}");
    ensure!(fixture.upstream.count("GET", Kind::Blob) == ours.blobs.len(), "{seen}");
    Ok(())
}
