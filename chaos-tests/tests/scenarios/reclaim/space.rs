//! Garbage collection frees space automatically.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::binary;
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, SOON, TestCluster};
use chaos_tests::wait::until;

const GRACE: Duration = Duration::from_secs(6);
const QUICK: &str = "[gc]\ngrace = \"6s\"\ninterval = \"1s\"\n";

/// Pushes the blobs of a new image, and not its manifest.
async fn blobs_only(site: &TestCluster) -> Result<Image> {
    let image = Image::random(&[10_000]);
    for (digest, content) in &image.blobs {
        ensure!(site.nodes[0].push_blob("app", *content, digest).await?.status == 201);
    }
    Ok(image)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nothing_refers_to_goes_from_every_disk_and_nothing_else() {
    scenario("reclaim", LIMIT, by_itself()).await;
}

async fn by_itself() -> Result<()> {
    let mut site = TestCluster::start(Plan::of(3).config(QUICK)).await?;
    let (deleted, shared) = (site.push("old", "1").await?, site.push("old", "2").await?);
    shared.push(&site.nodes[0], "app", "1").await?;
    site.cluster.settled(SOON).await?;
    let abandoned = blobs_only(&site).await?;
    site.ends(0, "delete old").await?;
    let leader = site.cluster.leader(SOON).await?;
    site.cluster.nodes[leader].kill();
    site.nodes = site.cluster.clients();
    site.cluster.leader(SOON).await?;

    // A slow push, which asks for its blobs now and then, outlasts the grace.
    let (slow, began) = (blobs_only(&site).await?, Instant::now());
    let only_on_the_dead = async || {
        for (digest, _) in &slow.blobs {
            site.nodes[1].head_blob("app", digest).await?;
        }
        Ok(began.elapsed() > 2 * GRACE && site.files(&deleted) == 2)
    };
    until("the nodes that run have removed the files", SOON, only_on_the_dead).await?;
    site.nodes[0].put_manifest("app", "slow", MANIFEST, slow.manifest.clone()).await?;
    site.cluster.nodes[leader].start()?;
    site.until_gone(&deleted).await?;
    site.until_gone(&abandoned).await?;
    site.pulls("app", "slow", &slow).await?;
    site.pulls("app", "1", &shared).await?;
    site.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_of_the_released_version_gets_a_full_grace_after_the_upgrade() {
    scenario("first reclaim", LIMIT, after_an_upgrade()).await;
}

async fn after_an_upgrade() -> Result<()> {
    let Some(released) = binary::released() else { return Ok(()) };
    let mut site = TestCluster::start(Plan::of(1).config(QUICK).program(released)).await?;
    let (kept, garbage) = (site.push("app", "1").await?, blobs_only(&site).await?);
    // This is what makes it old.
    tokio::time::sleep(GRACE).await;
    site.cluster.admin.program = binary::trow();
    let node = &mut site.cluster.nodes[0];
    node.kill();
    node.command[0] = binary::trow().display().to_string();
    node.env.push(("TROW_CLUSTER_LEVEL_DELAY".to_owned(), "1h".to_owned()));
    node.start()?;
    node.ready(SOON).await?;
    until("the level waits", SOON, async || Ok(site.json("cluster status").await?["level_rise"].is_object()))
        .await?;
    site.says(0, "gc status", "after the upgrade is finished").await?;
    ensure!(site.json("gc status").await?["waiting"]["bytes"] == 10_064);
    site.says(1, "gc run", "--finish").await?;
    let began = Instant::now();
    site.ends(0, "cluster upgrade --finish").await?;
    site.until_gone(&garbage).await?;
    ensure!(began.elapsed() >= GRACE, "it went after {:?}", began.elapsed());
    site.pulls("app", "1", &kept).await?;
    site.done()
}
