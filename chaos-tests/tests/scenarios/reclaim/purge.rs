//! A purged image leaves memory, the log and exports of the state, also on a member that was cut off.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::lagging_follower::{self, INDEX, SHORT_LOG};
use chaos_tests::link::Link;
use chaos_tests::metrics;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use tokio::time::{Instant, sleep_until};

const SECRET: &str = "the password is swordfish";

async fn cached(node: &Node, cache: &str) -> Result<f64> {
    metrics::read(node, "trow_hot_cache_bytes", &[&format!("cache=\"{cache}\"")]).await
}

async fn in_memory(node: &Node) -> Result<f64> {
    Ok(cached(node, "manifest").await? + cached(node, "blob").await? + cached(node, "chunk").await?)
}

/// Whether an export of the node's state has the secret.
fn has_exported(node: &Node) -> Result<bool> {
    let files = std::fs::read_dir(node.data_dir.join("raft/state"))?.flatten();
    let exports = files.filter(|file| file.file_name().to_string_lossy().starts_with("export-"));
    let mut contents = exports.filter_map(|file| std::fs::read(file.path()).ok());
    Ok(contents.any(|bytes| bytes.windows(SECRET.len()).any(|some| some == SECRET.as_bytes())))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purged_manifest_is_in_no_cache_no_log_and_no_export() {
    scenario("purge of a manifest", LIMIT, manifest()).await;
}

async fn manifest() -> Result<()> {
    let mut fixture = TestCluster::start(Plan::of(3).config(SHORT_LOG)).await?;
    // It has no blobs, and is in two repositories.
    let put = async |fixture: &TestCluster, repo| {
        fixture.nodes[0].put_manifest(repo, "leak", INDEX, lagging_follower::index(SECRET, 0)).await
    };
    ensure!(put(&fixture, "shop").await?.status == 201);
    // The leader keeps what it sent to a member for the next one.
    let behind = if fixture.cluster.leader(WAIT_LIMIT).await? == 1 { 2 } else { 1 };
    fixture.cluster.nodes[behind].kill();
    lagging_follower::until_compacted(&mut fixture.cluster, behind).await?;
    fixture.cluster.start_all().await?;
    ensure!(
        fixture.cluster.nodes.iter().any(|node| has_exported(node).is_ok_and(|has| has)),
        "nothing was exported"
    );
    let pushed = put(&fixture, "copy").await?.log_id().unwrap_or(u64::MAX);
    for (node, client) in fixture.cluster.nodes.iter().zip(&fixture.nodes) {
        ensure!(client.manifest("shop", "leak").await?.ok() && in_memory(node).await? > 0.0);
    }
    fixture.expect_output(1, "delete shop:leak --purge", "copy:leak").await?;

    fixture
        .expect_output(0, "delete shop:leak --purge --with-shared", "2 manifests and 0 blobs were purged")
        .await?;
    for node in &fixture.cluster.nodes {
        ensure!(!has_exported(node)?, "{} has it in an export", node.name);
        ensure!(in_memory(node).await? == 0.0, "{} has it in memory", node.name);
        let cut = metrics::read(node, "trow_raft_purged_index", &[]).await?;
        ensure!(cut as u64 >= pushed, "{} has it in its log", node.name);
    }
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purged_layer_of_several_chunks_leaves_memory() {
    scenario("purge of a layer in memory", LIMIT, layer()).await;
}

async fn layer() -> Result<()> {
    let fixture = TestCluster::start(Plan::of(3)).await?;
    let image = Image::random(&[600_000]);
    ensure!(image.push(&fixture.nodes[0], "shop", "leak").await?.status == 201);
    fixture.pulls("shop", "leak", &image).await?;
    ensure!(cached(&fixture.cluster.nodes[0], "chunk").await? >= 600_000.0, "it was not kept");
    fixture.expect_exit(0, "delete shop:leak --purge").await?;
    for node in &fixture.cluster.nodes {
        ensure!(in_memory(node).await? == 0.0, "{} has it in memory", node.name);
    }
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_cut_off_drops_what_was_purged_before_it_serves_again() {
    scenario("purge of a member that is cut off", LIMIT, cut_off()).await;
}

/// Starts three nodes, with links on all ways to and from the third.
async fn with_links() -> Result<(TestCluster, Vec<Link>)> {
    let (mut cluster, mut links) = (Cluster::prepare(Plan::of(3)).await?, Vec::new());
    for (from, to) in [(0, &[2][..]), (1, &[2]), (2, &[0, 1])] {
        let mut config = "[cluster.dial]\n".to_owned();
        for to in to {
            let link = Link::to(&cluster.nodes[*to].peer).await?;
            config += &format!("{} = {:?}\n", cluster.nodes[*to].name, link.address);
            links.push(link);
        }
        let file = cluster.root().join(format!("{from}.toml"));
        std::fs::write(&file, config)?;
        let words = &mut cluster.nodes[from].command;
        let flag = words.iter().position(|word| word == "--config").unwrap_or_default();
        words[flag + 1] = file.display().to_string();
    }
    cluster.start_all().await?;
    Ok((TestCluster { nodes: cluster.clients(), cluster }, links))
}

async fn cut_off() -> Result<()> {
    let (fixture, links) = with_links().await?;
    let (secret, other) = (fixture.push("shop", "leak").await?, fixture.push("shop", "other").await?);
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.pulls("shop", "leak", &secret).await?;
    let (node, client) = (&fixture.cluster.nodes[2], &fixture.nodes[2]);
    let quorum = async |node| metrics::read(node, "trow_raft_quorum", &[]).await;

    links.iter().for_each(|link| link.hold_at(0));
    until("it knows that it is alone", WAIT_LIMIT, async || Ok(quorum(node).await? == 0.0)).await?;
    let alone = Instant::now();
    let has_leader = async || Ok(fixture.nodes[0].tags("nothing").await?.status == 404);
    until("the others have a leader", WAIT_LIMIT, has_leader).await?;
    fixture.expect_output(1, "delete shop:leak --purge --timeout 1s", "n3").await?;
    let only_there =
        async || Ok(fixture.expect_exit(1, "delete shop:leak --purge").await?.contains("still be on n3"));
    until("the others have dropped it", WAIT_LIMIT, only_there).await?;
    ensure!(
        fixture.files(&secret) == 2 && client.manifest("shop", "leak").await?.stale(),
        "it was not cut off"
    );

    // A shorter time without a quorum is taken for an election.
    sleep_until(alone + Duration::from_secs(2)).await;
    links.iter().for_each(Link::release);
    let knows = async || Ok(client.manifest("shop", "leak").await?.status == 404);
    until("it has heard of the purge", WAIT_LIMIT, knows).await?;
    let serves = async || Ok(client.head_blob("shop", &other.blobs[0].0).await?.status == 200);
    until("it serves again", WAIT_LIMIT, serves).await?;
    ensure!(fixture.files(&secret) == 0, "it serves, and has the files");
    ensure!(in_memory(node).await? == 0.0, "it serves, and has the bytes in memory");
    fixture.expect_output(1, "delete shop:leak --purge", "erased from all nodes").await?;
    fixture.done()
}
