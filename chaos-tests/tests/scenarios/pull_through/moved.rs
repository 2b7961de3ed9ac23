//! A tag that moves upstream stays pullable in a later outage.

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::image::Image;
use chaos_tests::upstream::{Effect, Kind, Rule};
use chaos_tests::wait::until_strict;
use trow_raft_types::Digest;

use super::complete::{on_top_of, pull_parts};
use super::fixture::{CacheFixture, HERE, LIMIT, REPO, head, index, pull, through_three_nodes};

const SHORT_TTL: &str = "tag_ttl = \"1s\"\n";

/// Publishes an index for amd64, arm64 and s390x as `stable`.
fn release(cache: &CacheFixture) -> (Digest, [Image; 3]) {
    let images = [(); 3].map(|()| Image::random(&[100_000]));
    images.iter().for_each(|image| cache.upstream.add(REPO, "part", image));
    let platforms: Vec<_> = images.iter().zip(["amd64", "arm64", "s390x"]).collect();
    (cache.upstream.add_manifest(REPO, Some("stable"), index(&platforms)), images)
}

/// Waits until `stable` resolves to `expected`, with or without a `Warning` header.
async fn until_resolved(client: &Client, expected: Digest, is_stale: bool) -> Result<()> {
    let what = format!("the tag resolves to {expected}, stale: {is_stale}");
    until_strict(&what, LIMIT, async || {
        let response = head(client, HERE, "stable").await?;
        Ok(response.header("docker-content-digest") == Some(&*expected.to_string())
            && response.header("warning").is_some() == is_stale)
    })
    .await
    .map(drop)
}

/// Caches an image as `stable`, and moves the tag to one whose own layer the upstream fails to serve.
async fn move_to_incomplete(cache: &mut CacheFixture) -> Result<(Image, Image)> {
    let (old, client) = (Image::random(&[100_000, 100_000]), cache.clients().remove(0));
    cache.upstream.add(REPO, "stable", &old);
    pull(&client, HERE, "stable", &old).await?;
    cache.until_cached(&old).await?;
    let mut new = on_top_of(&old);
    new.blobs.push(Image::random(&[1000]).blobs.remove(1));
    let new = Image::of(new.blobs);
    cache.upstream.rule(Rule::new(Effect::Response(502)).path(new.blobs[2].0.to_string()));
    cache.upstream.add(REPO, "stable", &new);
    until_resolved(&client, new.digest, false).await?;
    let layer = format!("/v2/{REPO}/blobs/{}", new.blobs[2].0);
    until_strict("the prefetch fails", LIMIT, async || Ok(cache.upstream.asked("GET", &layer) > 0)).await?;
    Ok((old, new))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_tag_gets_the_platforms_that_were_cached_and_no_others() {
    through_three_nodes("moved platforms", SHORT_TTL, async |cache| {
        let (clients, (_, old)) = (cache.clients(), release(cache));
        ensure!(clients[0].manifest(HERE, "stable").await?.status == 200, "GET of the index");
        for image in &old[..2] {
            pull_parts(&clients, image, &[0, 1]).await?;
            cache.until_cached(image).await?;
        }
        pull_parts(&clients, &old[2], &[0]).await?;

        let (digest, new) = release(cache);
        until_resolved(&clients[1], digest, false).await?;
        pull_parts(&clients, &new[0], &[0, 1]).await?;
        cache.until_cached(&new[1]).await?;
        ensure!(cache.fetched(REPO, &new[2]).iter().all(|(_, count)| *count == 0), "{}", cache.asked());
        cache.upstream.down().await;
        until_resolved(&clients[2], digest, true).await?;
        pull_parts(&clients, &new[1], &[0, 1]).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_serves_the_previous_image_until_the_new_one_is_complete() {
    through_three_nodes("fallback", SHORT_TTL, async |cache| {
        let (old, new) = move_to_incomplete(cache).await?;
        // A failed pull is enough, although the upstream still resolves the tag.
        let clients = cache.clients();
        pull_parts(&clients, &new, &[0, 1]).await?;
        ensure!(clients[0].pull_blob(HERE, &new.blobs[2].0).await?.status != 200, "the layer is unavailable");
        pull(&clients[1], HERE, "stable", &old).await?;

        cache.upstream.down().await;
        cache.cluster.nodes.iter_mut().for_each(|node| node.kill());
        cache.cluster.start_all().await?;
        let clients = cache.clients();
        until_resolved(&clients[2], old.digest, true).await?;
        pull(&clients[0], HERE, "stable", &old).await?;

        cache.upstream.clear_rules();
        cache.upstream.up().await?;
        cache.until_cached(&new).await?;
        cache.upstream.down().await;
        until_resolved(&clients[0], new.digest, true).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_never_falls_back_after_a_pull_of_the_new_image_or_to_a_purged_one() {
    through_three_nodes("no fallback", SHORT_TTL, async |cache| {
        let clients = cache.clients();
        for is_purged in [true, false] {
            let (old, new) = move_to_incomplete(cache).await?;
            cache.upstream.rule(Rule::new(Effect::Response(502)).kind(Kind::Manifest).path("stable"));
            until_resolved(&clients[0], old.digest, true).await?;
            if is_purged {
                let image = format!("app@{}", old.digest);
                let (code, _, error) = cache
                    .cluster
                    .admin
                    .run(&cache.cluster.nodes[0].client, &["cache", "purge", &image])
                    .await?;
                ensure!(code == 0, "{error}");
                pull_parts(&clients, &old, &[]).await?;
            } else {
                pull_parts(&clients, &new, &[3]).await?;
            }
            until_resolved(&clients[1], new.digest, true).await?;
            cache.upstream.clear_rules();
            cache.upstream.add(REPO, "stable", &old);
            until_resolved(&clients[0], old.digest, false).await?;
            let (code, _, error) =
                cache.cluster.admin.run(&cache.cluster.nodes[0].client, &["cache", "purge", "--all"]).await?;
            ensure!(code == 0, "{error}");
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_that_fails_after_a_new_layer_does_not_end_the_fallback() {
    through_three_nodes("interrupted pull", SHORT_TTL, async |cache| {
        let ((old, new), clients) = (move_to_incomplete(cache).await?, cache.clients());
        pull_parts(&clients, &new, &[0, 3]).await?;
        ensure!(clients[1].pull_blob(HERE, &new.blobs[2].0).await?.status != 200, "the layer is unavailable");
        cache.upstream.down().await;
        until_resolved(&clients[2], old.digest, true).await?;
        pull(&clients[0], HERE, "stable", &old).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_that_the_upstream_has_deleted_expires_its_tag() {
    through_three_nodes("expired by 404", "", async |cache| {
        let (clients, (_, mut images)) = (cache.clients(), release(cache));
        for kind in ["manifests", "blobs"] {
            ensure!(clients[0].manifest(HERE, "stable").await?.status == 200, "GET of the index");
            pull_parts(&clients, &images[0], &[]).await?;
            let deleted = if kind == "blobs" { images[0].blobs[1].0 } else { images[1].digest };
            cache.upstream.rule(Rule::new(Effect::Response(404)).path(deleted.to_string()));
            let digest;
            (digest, images) = release(cache);
            // The tag is fresh for five minutes.
            until_strict("the tag follows the upstream", LIMIT, async || {
                let request =
                    clients[1].request(reqwest::Method::GET, &format!("/v2/{HERE}/{kind}/{deleted}"));
                ensure!(clients[1].send("GET", request).await?.status == 404, "the part is deleted");
                Ok(head(&clients[2], HERE, "stable").await?.header("docker-content-digest")
                    == Some(&*digest.to_string()))
            })
            .await?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_does_not_fall_back_while_the_client_of_a_mirror_can_reach_the_upstream() {
    through_three_nodes("bypassed mirror", SHORT_TTL, async |cache| {
        let ((_, new), clients) = (move_to_incomplete(cache).await?, cache.clients());
        let path = format!("/v2/{REPO}/blobs/{}?ns=docker.io", new.blobs[2].0);
        let response = clients[0].send("GET blob", clients[0].request(reqwest::Method::GET, &path)).await?;
        ensure!(response.status == 503, "{response}");
        let resolved = head(&clients[1], HERE, "stable").await?;
        ensure!(resolved.header("docker-content-digest") == Some(&*new.digest.to_string()), "{resolved}");
        cache.upstream.down().await;
        until_resolved(&clients[2], new.digest, true).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_falls_back_after_the_failed_pull_of_a_strict_mirror() {
    through_three_nodes("strict mirror", SHORT_TTL, async |cache| {
        let ((old, new), clients) = (move_to_incomplete(cache).await?, cache.clients());
        let path = format!("/v2/{REPO}/blobs/{}?ns=docker.io", new.blobs[2].0);
        let request = clients[0].request(reqwest::Method::GET, &path).header("trow-strict-mirror", "1");
        let response = clients[0].send("GET blob", request).await?;
        ensure!(response.status == 503, "{response}");
        pull(&clients[1], HERE, "stable", &old).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_does_not_fall_back_from_an_image_that_was_pulled_before_a_restart() {
    through_three_nodes("pulled earlier", SHORT_TTL, async |cache| {
        let (clients, (_, old)) = (cache.clients(), release(cache));
        ensure!(clients[0].manifest(HERE, "stable").await?.status == 200, "GET of the index");
        let new = [(); 2].map(|()| Image::random(&[1000]));
        new.iter().for_each(|image| cache.upstream.add(REPO, "part", image));
        for image in [&old[0], &old[1], &new[0]] {
            pull_parts(&clients, image, &[0, 1]).await?;
            cache.until_cached(image).await?;
        }
        cache.cluster.nodes.iter().for_each(|node| node.signal(rustix::process::Signal::TERM));
        cache.cluster.nodes.iter_mut().try_for_each(|node| node.wait(LIMIT).map(drop))?;
        cache.cluster.start_all().await?;

        cache.upstream.rule(Rule::new(Effect::Response(404)).path(new[1].blobs[1].0.to_string()));
        let digest = cache.upstream.add_manifest(
            REPO,
            Some("stable"),
            index(&[(&new[0], "amd64"), (&new[1], "arm64")]),
        );
        let clients = cache.clients();
        until_resolved(&clients[0], digest, false).await?;
        let layer = format!("/v2/{REPO}/blobs/{}", new[1].blobs[1].0);
        until_strict("the prefetch fails", LIMIT, async || Ok(cache.upstream.asked("GET", &layer) > 0))
            .await?;
        cache.upstream.down().await;
        until_resolved(&clients[0], digest, true).await
    })
    .await;
}
