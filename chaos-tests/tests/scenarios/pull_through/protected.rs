//! A pinned image survives changes to the cluster and to the pushed images that share its layers.

use anyhow::ensure;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until_strict;
use rustix::process::Signal;

use super::fixture::{
    CacheFixture, HERE, KEEPS, LIMIT, REPO, SCENARIO_LIMIT, holders, pull, through_three_nodes,
};
use super::private::{ALICE, with_a_login};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_image_has_two_replicas_again_after_a_drain() {
    through_three_nodes("drained replica", "", async |cache| {
        let image = Image::random(&[1000; 20]);
        cache.upstream.add(REPO, "1", &image);
        cache.until_prints("warm app:1", 0, &[]).await?;
        cache.until_prints("cache pin app:1", 0, &[]).await?;
        let has_two = |nodes| image.blobs.iter().all(|(blob, _)| holders(nodes, blob).len() >= 2);
        until_strict("each blob has two replicas", LIMIT, async || Ok(has_two(&cache.cluster.nodes))).await?;
        cache.until_prints("cluster drain n3 --timeout 90s", 0, &[]).await?;
        let remaining = &cache.cluster.nodes[..2];
        until_strict("both remaining nodes have each blob", LIMIT, async || Ok(has_two(remaining)))
            .await
            .map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_of_both_nodes_with_a_pinned_blob_ends_only_once_the_third_has_it() {
    through_three_nodes("drained replicas", "", async |cache| {
        let image = Image::random(&[1000; 40]);
        cache.upstream.add(REPO, "1", &image);
        cache.until_prints("warm app:1", 0, &[]).await?;
        cache.until_prints("cache pin app:1", 0, &[]).await?;
        let has = |nodes, count| image.blobs.iter().all(|(blob, _)| holders(nodes, blob).len() >= count);
        let nodes = &cache.cluster.nodes;
        until_strict("each blob has two replicas", LIMIT, async || Ok(has(nodes, 2))).await?;
        ensure!(!has(&nodes[..1], 1), "n1 has every blob already");
        tokio::try_join!(
            cache.until_prints("cluster drain n2 --timeout 90s", 0, &[]),
            cache.until_prints("cluster drain n3 --timeout 90s", 0, &[])
        )?;
        ensure!(has(&nodes[..1], 1), "a pinned blob has left with the drained nodes");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_settles_while_a_cached_image_shares_its_layers_with_a_pushed_one() {
    through_three_nodes("shared layers", "[replication]\nfactor = 2\n", async |cache| {
        let (client, image) = (cache.clients().remove(0), Image::random(&[1000; 30]));
        ensure!(image.push(&client, "team/app", "1").await?.status == 201, "the push");
        cache.until_prints("cluster wait --for settled", 0, &[]).await?;
        cache.upstream.add(REPO, "1", &image);
        pull(&client, HERE, "1", &image).await?;
        let has_third = || image.blobs.iter().any(|(blob, _)| holders(&cache.cluster.nodes, blob).len() == 3);
        until_strict("a node has cached a layer that it does not own", LIMIT, async || Ok(has_third()))
            .await?;
        // The wait ignores what has happened since the last log entry.
        ensure!(image.push(&client, "team/app", "2").await?.status == 201, "the second push");
        cache.until_prints("cluster wait --for settled --timeout 20s", 0, &[]).await?;
        for node in &mut cache.cluster.nodes {
            node.signal(Signal::TERM);
            node.wait(LIMIT)?;
        }
        cache.cluster.start_all().await?;
        cache.until_prints("cluster wait --for settled --timeout 20s", 0, &[]).await.map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_pinned_image_keeps_the_layers_of_a_pushed_image_that_is_collected() {
    scenario("collected base layer", SCENARIO_LIMIT, async {
        let (upstream, open, dir) =
            (Upstream::start().await?, Upstream::start().await?, tempfile::tempdir()?);
        let config = format!("{KEEPS}gc.grace = \"5s\"\n{}", with_a_login(dir.path(), &open, &upstream)?);
        let mut cache =
            CacheFixture { cluster: Cluster::start(Plan::of(3).config(&config)).await?, upstream };
        let (alice, image) = (cache.clients().remove(0).authorized(ALICE), Image::random(&[1000]));
        ensure!(image.push(&alice, "team/app", "1").await?.status == 201, "the push");
        cache.upstream.add(REPO, "1", &image);
        pull(&alice, HERE, "1", &image).await?;
        let is_replicated =
            || image.blobs.iter().all(|(blob, _)| holders(&cache.cluster.nodes, blob).len() == 3);
        until_strict("each blob has three replicas", LIMIT, async || Ok(is_replicated())).await?;
        // A node looks for such layers when it starts, and this one must catch up first to know of the pin.
        cache.cluster.nodes[2].kill();
        cache.until_prints("cache pin app:1", 0, &[]).await?;
        cache.cluster.start_all().await?;

        cache.upstream.down().await;
        cache.until_prints(&format!("delete team/app@{}", image.digest), 0, &[]).await?;
        cache.until_prints("gc run", 0, &["collected 2 blobs", "all nodes have deleted"]).await?;
        let alice = cache.clients().remove(2).authorized(ALICE);
        pull(&alice, HERE, "1", &image).await?;

        // The upstream has never sent the layer, so permission for its repository is not enough.
        let policy = dir.path().join("access.yaml");
        std::fs::write(&policy, "version: 1\nrules: [{who: [alice], can: [pull], repos: ['f/**']}]\n")?;
        cache.until_prints(&format!("access set {}", policy.display()), 0, &[]).await?;
        let status = alice.pull_blob(HERE, &image.blobs[1].0).await?.status;
        ensure!(status == 503, "the layer is requested from the upstream: {status}");
        cache.cluster.done();
        Ok(())
    })
    .await;
}
