//! Memory use is bounded, whatever the size and number of blobs.
//!
//! Eight blobs of `TROW_MEMORY_MIB` (64 by default, 512 in a full run) are pushed during eight pulls, across three nodes.
//! Each pulled blob is pulled twice, to save disk space. A full run needs 18 GiB.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::report::scenario_alone;
use chaos_tests::require;
use futures::future::try_join_all;
use trow_raft_types::Digest;

const REPO: &str = "big/blobs";
/// The limit for the release build, which the full size uses.
const LIMIT: u64 = 150_000_000;
/// A debug build's code takes most of that, so the small size limits the growth instead, to less than one blob.
const GROWTH_LIMIT: u64 = 60_000_000;
const AT_ONCE: usize = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eight_big_pushes_and_pulls_at_once_use_bounded_memory() {
    let mib: u64 = std::env::var("TROW_MEMORY_MIB").ok().and_then(|text| text.parse().ok()).unwrap_or(64);
    scenario_alone("memory", Duration::from_secs(120 + 2 * mib), run(mib << 20)).await;
}

async fn run(len: u64) -> Result<()> {
    let (first, second) = (blobs(AT_ONCE / 2, len), blobs(AT_ONCE, len));
    let mut cluster = Cluster::start(Plan::of(3)).await?;
    let nodes: Vec<_> =
        cluster.clients().into_iter().map(|node| node.with_timeout(Duration::from_secs(900))).collect();
    let mut limits = Vec::new();
    for node in &cluster.nodes {
        let idle = node.resident_memory()?;
        eprintln!("{} idle: {} MB resident", node.name, idle / 1_000_000);
        limits.push(require::size(idle + GROWTH_LIMIT, LIMIT));
    }
    push(&nodes, &first).await?;
    let pulls = first.iter().chain(&first).enumerate().map(async |(turn, (_, digest))| {
        let pulled = nodes[(turn + 1) % nodes.len()].pull_blob(REPO, digest).await?;
        ensure!(pulled.status == 200 && pulled.digest == *digest, "{pulled:?} instead of {digest}");
        Ok(())
    });
    futures::future::try_join(push(&nodes, &second), try_join_all(pulls)).await?;
    for (node, limit) in cluster.nodes.iter().zip(limits) {
        let peak = node.peak_memory()?;
        eprintln!("{} under load: {} MB resident at most", node.name, peak / 1_000_000);
        ensure!(peak <= limit, "{} used {} of {} MB", node.name, peak / 1_000_000, limit / 1_000_000);
    }
    cluster.done();
    Ok(())
}

/// Random blobs with their digests.
///
/// Hashing them can take over ten seconds. Inside the joined transfers it would delay the requests of connections that
/// are already open, and a node closes a connection that sends no request for that long.
fn blobs(count: usize, len: u64) -> Vec<(Content, Digest)> {
    let contents = (0..count as u64).map(|turn| Content::random(len + turn));
    contents.map(|content| (content, content.digest())).collect()
}

async fn push(nodes: &[chaos_tests::client::Client], blobs: &[(Content, Digest)]) -> Result<()> {
    let pushes = blobs.iter().enumerate().map(async |(turn, (content, digest))| {
        let response = nodes[turn % nodes.len()].push_blob_by_patch(REPO, *content, digest).await?;
        ensure!(response.status == 201, "push {turn}: {}", response);
        Ok(())
    });
    try_join_all(pushes).await.map(drop)
}
