//! Garbage collection frees space automatically.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::binary;
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;

const GRACE: Duration = Duration::from_secs(6);
const QUICK: &str = "[gc]\ngrace = \"6s\"\ninterval = \"1s\"\n";

/// Pushes the blobs of a new image, and not its manifest.
async fn blobs_only(fixture: &TestCluster) -> Result<Image> {
    let image = Image::random(&[10_000]);
    for (digest, content) in &image.blobs {
        ensure!(fixture.nodes[0].push_blob("app", *content, digest).await?.status == 201);
    }
    Ok(image)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nothing_refers_to_goes_from_every_disk_and_nothing_else() {
    scenario("reclaim", LIMIT, by_itself()).await;
}

async fn by_itself() -> Result<()> {
    let mut fixture = TestCluster::start(Plan::of(3).config(QUICK)).await?;
    let (deleted, shared) = (fixture.push("old", "1").await?, fixture.push("old", "2").await?);
    shared.push(&fixture.nodes[0], "app", "1").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    let abandoned = blobs_only(&fixture).await?;
    fixture.expect_exit(0, "delete old").await?;
    let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
    fixture.cluster.nodes[leader].kill();
    fixture.nodes = fixture.cluster.clients();
    fixture.cluster.leader(WAIT_LIMIT).await?;

    // A slow push, which asks for its blobs now and then, outlasts the grace.
    let (slow, began) = (blobs_only(&fixture).await?, Instant::now());
    let only_on_the_dead = async || {
        for (digest, _) in &slow.blobs {
            fixture.nodes[1].head_blob("app", digest).await?;
        }
        Ok(began.elapsed() > 2 * GRACE && fixture.files(&deleted) == 2)
    };
    until("the nodes that run have removed the files", WAIT_LIMIT, only_on_the_dead).await?;
    fixture.nodes[0].put_manifest("app", "slow", MANIFEST, slow.manifest.clone()).await?;
    fixture.cluster.nodes[leader].start()?;
    fixture.until_gone(&deleted).await?;
    fixture.until_gone(&abandoned).await?;
    fixture.pulls("app", "slow", &slow).await?;
    fixture.pulls("app", "1", &shared).await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_of_the_released_version_gets_a_full_grace_after_the_upgrade() {
    scenario("first reclaim", LIMIT, after_an_upgrade()).await;
}

async fn after_an_upgrade() -> Result<()> {
    let Some(released) = binary::released() else { return Ok(()) };
    let mut fixture = TestCluster::start(Plan::of(1).config(QUICK).program(released)).await?;
    let (kept, garbage) = (fixture.push("app", "1").await?, blobs_only(&fixture).await?);
    // This is what makes it old.
    tokio::time::sleep(GRACE).await;
    fixture.cluster.admin.program = binary::trow();
    let node = &mut fixture.cluster.nodes[0];
    node.kill();
    node.command[0] = binary::trow().display().to_string();
    node.env.push(("TROW_CLUSTER_LEVEL_DELAY".to_owned(), "1h".to_owned()));
    node.start()?;
    node.ready(WAIT_LIMIT).await?;
    until("the level waits", WAIT_LIMIT, async || {
        Ok(fixture.json("cluster status").await?["level_rise"].is_object())
    })
    .await?;
    fixture.expect_output(0, "gc status", "after the upgrade is finished").await?;
    ensure!(fixture.json("gc status").await?["waiting"]["bytes"] == 10_064);
    fixture.expect_output(1, "gc run", "--finish").await?;
    let began = Instant::now();
    fixture.expect_exit(0, "cluster upgrade --finish").await?;
    fixture.until_gone(&garbage).await?;
    ensure!(began.elapsed() >= GRACE, "it went after {:?}", began.elapsed());
    fixture.pulls("app", "1", &kept).await?;
    fixture.done()
}
