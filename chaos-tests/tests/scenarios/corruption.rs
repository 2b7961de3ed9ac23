//! A corrupt blob file is never served past the corrupt chunk, and is repaired from a peer. A read error is not corruption.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::fault::{Corruption, damage};
use chaos_tests::image::Image;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::strace::Strace;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use chaos_tests::{metrics, require};
use trow_raft_types::Digest;

const REPO: &str = "bad/disk";
const LEN: u64 = 3 << 20;
/// In the third of twelve chunks.
const AT: u64 = 600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_blob_is_not_served_and_heals() {
    scenario("corruption", Duration::from_secs(180), run()).await;
}

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(3)).await?;
    let nodes = cluster.clients();
    let mut blobs = Vec::new();
    for how in [
        Corruption::Flip(AT),
        Corruption::Truncate(AT),
        Corruption::Zero(AT, 4096),
        Corruption::Flip(0),
        Corruption::Truncate(0),
    ] {
        let content = Content::random(LEN);
        let digest = content.digest();
        ensure!(nodes[0].push_blob(REPO, content, &digest).await?.status == 201, "the push fails");
        blobs.push((how, content, digest));
    }
    cluster.settled(Duration::from_secs(120)).await?;

    let (node, client) = (&cluster.nodes[0], &nodes[0]);
    for (how, content, digest) in &blobs {
        damage(&file(node, digest), *how)?;
        // A range that ends before the damage may be served; one that covers it may only be right.
        let bytes = content.bytes();
        if let Ok(part) = client.blob_range(REPO, digest, AT - 10, AT + 9).await {
            let right = part.body[..] == bytes[AT as usize - 10..AT as usize + 10];
            ensure!(
                part.status == 206 && right || part.status >= 500,
                "{how:?}: a range came wrong: {}",
                part.status
            );
        }
        match client.pull_blob(REPO, digest).await {
            Ok(pulled) if pulled.status == 200 => {
                ensure!(pulled.digest == *digest, "{how:?}: wrong bytes ended cleanly");
            }
            Ok(pulled) => ensure!(pulled.status >= 500, "{how:?}: answered {}", pulled.status),
            Err(broken) => eprintln!("{how:?}: the body broke off: {broken}"),
        }
        heals(node, digest, content).await.with_context(|| format!("{how:?}"))?;
        let pulled = client.pull_blob(REPO, digest).await?;
        ensure!(pulled.status == 200 && pulled.digest == *digest, "{how:?}: not healed: {pulled:?}");
    }
    let quarantined = walk(&node.data_dir.join("quarantine"));
    ensure!(quarantined.len() >= blobs.len(), "only {quarantined:?} were put aside");

    // As after `rm -r quarantine/*`.
    std::fs::remove_dir_all(node.data_dir.join("quarantine/sha256"))?;
    let (_, content, digest) = &blobs[0];
    damage(&file(node, digest), Corruption::Flip(0))?;
    // It finds the damage. What a pull may give is checked above.
    let _ = client.pull_blob(REPO, digest).await;
    heals(node, digest, content).await.context("after the quarantine was emptied")?;
    ensure!(walk(&node.data_dir.join("quarantine")).len() == 1, "the file was not put aside");
    cluster.settled(Duration::from_secs(120)).await?;
    cluster.done();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transient_read_errors_abort_the_scrub_and_lose_nothing() {
    if require::tools(&["strace"]) {
        scenario("read errors", LIMIT, transient_errors()).await;
    }
}

async fn transient_errors() -> Result<()> {
    let fixture = TestCluster::start(Plan::of(1)).await?;
    let image = Image::random(&[2000, 2000, 2000, 2000, 2000, 600_000, 600_000]);
    ensure!(image.push(&fixture.nodes[0], REPO, "1").await?.status == 201);
    let node = &fixture.cluster.nodes[0];
    let files: Vec<PathBuf> = image.blobs.iter().map(|(digest, _)| node.file_of(digest)).collect();
    let log = fixture.cluster.root().join("strace.log");
    let errors = Strace::fail_blob_reads(node.pid().context("a pid")?, &log, &files)?;
    fixture.expect_output(1, "scrub", "aborted the scrub").await?;
    ensure!(fixture.files(&image) == files.len() && walk(&node.data_dir.join("quarantine")).is_empty());
    for name in ["trow_blob_read_errors_total", "trow_unreadable_blobs"] {
        until(name, WAIT_LIMIT, async || Ok(metrics::read(node, name, &[]).await? > 0.0)).await?;
    }
    drop(errors);
    fixture.pulls(REPO, "1", &image).await?;
    fixture.expect_exit(0, "scrub").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_stays_unreadable_is_replaced_from_another_node() {
    if require::tools(&["strace"]) {
        scenario("unreadable replica", LIMIT, permanent_error()).await;
    }
}

async fn permanent_error() -> Result<()> {
    let fixture = TestCluster::start(Plan::of(2)).await?;
    let image = Image::random(&[600_000]);
    ensure!(image.push(&fixture.nodes[0], REPO, "1").await?.status == 201);
    let node = &fixture.cluster.nodes[0];
    let file = node.file_of(&image.blobs[1].0);
    let (inode, log) = (file.metadata()?.ino(), fixture.cluster.root().join("strace.log"));
    let errors = Strace::fail_blob_reads(node.pid().context("a pid")?, &log, std::slice::from_ref(&file))?;
    fixture.pulls(REPO, "1", &image).await?;
    until("the file is replaced", WAIT_LIMIT, async || Ok(file.metadata()?.ino() != inode)).await?;
    drop(errors);
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.done()
}

/// Waits until the file is whole again.
async fn heals(node: &Node, digest: &Digest, content: &Content) -> Result<()> {
    let until = Instant::now() + Duration::from_secs(20);
    while std::fs::read(file(node, digest)).map_or(true, |bytes| bytes != content.bytes()) {
        ensure!(Instant::now() < until, "the blob was not fetched again within 20 s");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

fn file(node: &Node, digest: &Digest) -> PathBuf {
    let hex = digest.hex();
    node.data_dir.join("blobs/sha256").join(&hex[..2]).join(hex)
}

fn walk(dir: &std::path::Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { walk(&path) } else { vec![path] }).collect()
}
