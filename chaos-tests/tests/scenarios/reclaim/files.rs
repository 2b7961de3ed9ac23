//! Which blob files garbage collection deletes, when, and what it reports.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::content::Content;
use chaos_tests::metrics;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;

/// Adds a blob file of 1,000 bytes that the metadata does not list.
fn add_unknown(node: &Node) -> Result<PathBuf> {
    let content = Content::random(1000);
    let file = node.file_of(&content.digest());
    fs::write(&file, content.bytes())?;
    Ok(file)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_files_are_kept_and_reported_and_collected_ones_are_deleted_after_a_snapshot() {
    scenario("gc-files", LIMIT, unknown_and_collected()).await;
}

async fn unknown_and_collected() -> Result<()> {
    let mut fixture = TestCluster::start(Plan::of(3)).await?;
    let old = fixture.push("old", "1").await?;
    fixture.push("secret", "1").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    let unknown = fixture.cluster.nodes.iter().map(add_unknown).collect::<Result<Vec<_>>>()?;
    let reported = async || {
        let status = fixture.json("gc status").await?;
        Ok((0..3).all(|node| status["nodes"][node]["files"]["unknown"]["bytes"] == 1000))
    };
    until("every node reports its unknown file", WAIT_LIMIT, reported).await?;
    ensure!(metrics::read(&fixture.cluster.nodes[1], "trow_gc_unknown_files", &[]).await? == 1.0);
    ensure!(metrics::read(&fixture.cluster.nodes[1], "trow_gc_unknown_bytes", &[]).await? == 1000.0);
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.expect_output(0, "gc run", "n2 keeps 1 unknown file").await?;
    fixture.expect_output(0, "gc run --now --dry-run", "3 unknown files").await?;
    ensure!(unknown.iter().all(|file| file.exists()));

    fixture.cluster.nodes[2].kill();
    fixture.cluster.leader(WAIT_LIMIT).await?;
    fixture.expect_exit(0, "delete old").await?;
    let said = fixture.expect_exit(0, "gc run --now").await?;
    for text in ["deleted 2 unknown files", "not all nodes have freed the space", "n3 is unreachable"] {
        ensure!(said.contains(text), "{text:?} is missing in: {said}");
    }
    // A purge compacts the log, so the third node needs a snapshot.
    fixture.expect_exit(1, "delete secret:1 --purge --timeout 1s").await?;
    let is_compacted =
        async || Ok(fixture.expect_exit(1, "delete secret:1 --purge").await?.contains("still be on n3"));
    until("the others have finished the purge", WAIT_LIMIT, is_compacted).await?;
    let current = fixture.cluster.nodes[2].data_dir.join("raft/state/CURRENT");
    let before = fs::read(&current)?;
    fixture.cluster.nodes[2].start()?;
    until("it has installed a snapshot", WAIT_LIMIT, async || Ok(fs::read(&current)? != before)).await?;
    // Before it has had time to delete the files.
    fixture.cluster.nodes[2].kill();
    fixture.cluster.nodes[2].start()?;
    fixture.until_gone(&old).await?;
    ensure!(unknown.iter().map(|file| file.exists()).eq([false, false, true]));
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarts_often_deletes_an_unknown_file_after_the_grace_and_not_before() {
    scenario("gc-unknown-grace", LIMIT, restarts()).await;
}

async fn restarts() -> Result<()> {
    const GRACE: Duration = Duration::from_secs(6);
    let mut fixture = TestCluster::start(Plan::of(1).config("[gc]\ngrace = \"6s\"\n")).await?;
    let node = &mut fixture.cluster.nodes[0];
    let (began, file) = (Instant::now(), add_unknown(node)?);
    while file.exists() {
        ensure!(began.elapsed() < 2 * WAIT_LIMIT, "the file is never deleted");
        node.kill();
        let _ = fs::remove_dir_all(node.data_dir.join("index.sled"));
        node.start()?;
        node.ready(WAIT_LIMIT).await?;
        // No process lives for a whole grace.
        let _ = until("it is deleted", GRACE / 2, async || Ok(!file.exists())).await;
    }
    ensure!(began.elapsed() >= GRACE, "it was deleted after {:?}", began.elapsed());
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_freeze_of_all_processes_does_not_count_as_grace() {
    scenario("gc-frozen", LIMIT, frozen()).await;
}

async fn frozen() -> Result<()> {
    let fixture =
        TestCluster::start(Plan::of(1).config("[gc]\ngrace = \"12s\"\ninterval = \"1s\"\n")).await?;
    let image = fixture.push("app", "1").await?;
    fixture.expect_exit(0, "delete app").await?;
    fixture.cluster.nodes[0].pause();
    tokio::time::sleep(Duration::from_secs(15)).await;
    fixture.cluster.nodes[0].resume();
    // Long enough for a tick and a collection.
    tokio::time::sleep(Duration::from_secs(2)).await;
    fixture.expect_exit(0, "undelete app").await?;
    fixture.pulls("app", "1", &image).await?;
    fixture.done()
}
