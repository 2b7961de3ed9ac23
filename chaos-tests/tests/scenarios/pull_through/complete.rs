//! The layers that a client did not request are downloaded in the background.

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::image::Image;
use chaos_tests::upstream::{Effect, Hold, Kind, Rule};

use super::fixture::{HERE, LIMIT, REPO, pull, through_three_nodes};

/// Returns an image with the first layer of `base`, and a config and a layer of its own.
pub fn on_top_of(base: &Image) -> Image {
    let mut blobs = Image::random(&[100_000]).blobs;
    blobs.insert(1, base.blobs[1]);
    Image::of(blobs)
}

/// Pulls the manifest and the blobs at `positions`, each through another node. The config is at position 0.
pub async fn pull_parts(clients: &[Client], image: &Image, positions: &[usize]) -> Result<()> {
    ensure!(clients[0].manifest(HERE, &image.digest.to_string()).await?.status == 200, "GET of the manifest");
    for (at, client) in positions.iter().zip(clients.iter().cycle().skip(1)) {
        ensure!(client.pull_blob(HERE, &image.blobs[*at].0).await?.status == 200, "GET of blob {at}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pulled_layer_completes_its_image_but_not_one_that_was_only_read() {
    through_three_nodes("complete images", "", async |cache| {
        let read = Image::random(&[300_000, 100_000]);
        let (whole, partial) = (on_top_of(&read), Image::random(&[300_000, 200_000, 100_000]));
        for (tag, image) in [("read", &read), ("whole", &whole), ("partial", &partial)] {
            cache.upstream.add(REPO, tag, image);
        }
        let clients = cache.clients();
        pull_parts(&clients, &read, &[0]).await?;
        pull_parts(&clients, &whole, &[0, 1, 2]).await?;
        pull_parts(&clients, &partial, &[3]).await?;
        // The first attempt fails.
        cache.upstream.rule(Rule::new(Effect::Response(404)).kind(Kind::Blob).times(1));
        cache.until_cached(&partial).await?;

        let own_layer = format!("/v2/{REPO}/blobs/{}", read.blobs[2].0);
        ensure!(cache.upstream.asked("GET", &own_layer) == 0, "{}", cache.asked());
        cache.fetched_once(REPO, &whole)?;
        cache.upstream.down().await;
        pull(&clients[1], HERE, &partial.digest.to_string(), &partial).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_background_download_gives_its_connection_to_a_client() {
    through_three_nodes("prefetch yields", "concurrency = 1\n", async |cache| {
        let (partial, other) = (Image::random(&[2_000_000, 1000]), Image::random(&[1000; 20]));
        cache.upstream.add(REPO, "partial", &partial);
        cache.upstream.add(REPO, "other", &other);
        let hold = Hold::default();
        let stall = Rule::new(Effect::StallAfter(500_000, hold.clone())).path(partial.blobs[1].0.to_string());
        cache.upstream.rule(stall.times(1));
        let clients = cache.clients();
        pull_parts(&clients, &partial, &[0, 2]).await?;
        hold.reached(1, LIMIT).await?;
        // With this many layers, one of them needs the connection of the node that has stalled.
        pull(&clients[0], HERE, "other", &other).await?;
        cache.until_cached(&partial).await
    })
    .await;
}
