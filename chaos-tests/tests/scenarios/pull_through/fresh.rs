//! The maximum age of a cached response, and the responses while the upstream registry is unreachable.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::client::{Client, Response};
use chaos_tests::image::Image;
use chaos_tests::upstream::{Effect, Kind, Rule};
use chaos_tests::wait::until_strict;

use super::fixture::{CacheFixture, HERE, LIMIT, REPO, head, pull, through_three_nodes};

/// As the settings say. A machine that asks all its questions within it must have asked for nothing.
const FRESH: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_is_asked_for_again_when_it_is_old_and_stays_when_nobody_answers() {
    through_three_nodes("freshness", "freshness = \"3s\"\n", run).await;
}

async fn run(fixture: &mut CacheFixture) -> Result<()> {
    let (first, second, partial) =
        (Image::random(&[90_000]), Image::random(&[80_000]), Image::random(&[70_000]));
    fixture.upstream.add(REPO, "v1", &first);
    fixture.upstream.add(REPO, "partial", &partial);
    let clients = fixture.clients();
    let began = Instant::now();
    pull(&clients[0], HERE, "v1", &first).await?;
    for client in clients.iter().cycle().take(30) {
        ensure!(head(client, HERE, "v1").await?.status == 200, "HEAD");
        ensure!(client.manifest(HERE, "v1").await?.body == first.manifest, "GET");
    }
    let asked =
        fixture.upstream.count("HEAD", Kind::Manifest) + fixture.upstream.count("GET", Kind::Manifest);
    if began.elapsed() < FRESH {
        ensure!(asked == 2, "60 reads of a fresh tag cost {asked} requests:\n{}", fixture.asked());
    }

    // It moves; every node follows, and fetches what it names once for all.
    fixture.upstream.add(REPO, "v1", &second);
    for client in &clients {
        until_strict("the tag is followed", LIMIT, async || {
            Ok(client.manifest(HERE, "v1").await?.body == second.manifest)
        })
        .await?;
    }
    let moved = format!("/v2/{REPO}/manifests/{}", second.digest);
    ensure!(fixture.upstream.asked("GET", &moved) == 1, "{}", fixture.asked());
    // By digest nothing is asked for again, what no tag names any more included.
    let seen = fixture.upstream.requests().len();
    for image in [&first, &second] {
        let response = clients[1].manifest(HERE, &image.digest.to_string()).await?;
        ensure!(response.status == 200 && response.body == image.manifest && !response.stale(), "{response}");
    }
    let asked = fixture.upstream.requests();
    let by_digest = asked[seen..].iter().filter(|seen| seen.target.contains("sha256:")).count();
    ensure!(by_digest == 0, "digests were asked for again:\n{}", fixture.asked());

    for (digest, _) in &second.blobs {
        ensure!(clients[2].pull_blob(HERE, digest).await?.digest == *digest, "{digest}");
    }
    ensure!(clients[0].manifest(HERE, "partial").await?.status == 200, "a manifest without its blobs");
    unwell(fixture, &clients, &second).await?;
    gone(fixture, &clients, &second).await?;
    deleted(fixture, &clients[0], &second).await?;
    offline(fixture, &second).await
}

/// A registry that is there but will not do: what is cached is the answer, and says so.
async fn unwell(fixture: &CacheFixture, clients: &[Client], image: &Image) -> Result<()> {
    for status in [429, 401, 503] {
        fixture.upstream.clear_rules();
        fixture.upstream.rule(Rule::new(Effect::Response(status)));
        stale(&clients[1], "v1", image, |warning| warning.contains("upstream docker.io")).await?;
        fixture.upstream.clear_rules();
        until_strict("it is well again", LIMIT, async || Ok(!clients[1].manifest(HERE, "v1").await?.stale()))
            .await?;
    }
    Ok(())
}

/// Waits until an answer is marked.
async fn stale(client: &Client, tag: &str, image: &Image, says: impl Fn(&str) -> bool) -> Result<Response> {
    let mut last = None;
    until_strict("an answer says that it is stale", LIMIT, async || {
        let response = client.manifest(HERE, tag).await?;
        ensure!(response.status == 200 && response.body == image.manifest, "{response}");
        let marked = response.stale();
        last = Some(response);
        Ok(marked)
    })
    .await?;
    let response = last.context("an answer")?;
    let warning = response.header("warning").unwrap_or_default();
    ensure!(warning.starts_with("299 - \"stale: ") && says(warning), "{warning:?}");
    Ok(response)
}

/// A registry that is gone.
async fn gone(fixture: &mut CacheFixture, clients: &[Client], image: &Image) -> Result<()> {
    fixture.upstream.down().await;
    for client in clients {
        stale(client, "v1", image, |warning| warning.contains("upstream docker.io")).await?;
        for (digest, _) in &image.blobs {
            ensure!(client.pull_blob(HERE, digest).await?.digest == *digest, "{digest}");
        }
        // A machine may have the layers that are not here.
        for tag in ["v1", "partial"] {
            until_strict("HEAD of what is here is answered, and marked", LIMIT, async || {
                let response = head(client, HERE, tag).await?;
                ensure!(response.status == 200, "HEAD of {tag}: {response}");
                Ok(response.stale())
            })
            .await?;
        }
        for reference in ["never", &chaos_tests::content::Content::random(1).digest().to_string()] {
            for miss in [head(client, HERE, reference).await?, client.manifest(HERE, reference).await?] {
                let retry = miss.header("retry-after").and_then(|seconds| seconds.parse::<u64>().ok());
                ensure!(miss.status == 503 && retry.is_some(), "a miss: {miss}, Retry-After {retry:?}");
            }
        }
    }
    fixture.upstream.up().await
}

/// A tag that upstream deleted is kept, and marked.
async fn deleted(fixture: &CacheFixture, client: &Client, image: &Image) -> Result<()> {
    until_strict("it is back", LIMIT, async || Ok(!client.manifest(HERE, "v1").await?.stale())).await?;
    fixture.upstream.remove_tag(REPO, "v1");
    stale(client, "v1", image, |_| true).await.map(drop)
}

/// Nobody is asked.
async fn offline(fixture: &mut CacheFixture, image: &Image) -> Result<()> {
    let config = fixture.cluster.root().join("trow.toml");
    // Before the table of one registry, which a key of all cannot come after.
    let text = format!("upstream.offline = true\n{}", std::fs::read_to_string(&config)?);
    std::fs::write(&config, text)?;
    for node in &mut fixture.cluster.nodes {
        node.kill();
    }
    fixture.cluster.start_all().await?;
    fixture.upstream.clear_log();
    for client in fixture.clients() {
        pull(&client, HERE, "v1", image).await?;
        let miss = client.manifest(HERE, "never").await?;
        ensure!(miss.status == 404, "an offline miss: {miss}");
        let miss = client.manifest("f/elsewhere.example/app", "v1").await?;
        ensure!(miss.status == 404, "an offline miss of another registry: {miss}");
    }
    ensure!(fixture.upstream.requests().is_empty(), "somebody was asked:\n{}", fixture.asked());
    Ok(())
}
