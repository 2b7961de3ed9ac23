//! The Raft log is corrupt: at its end, in its middle, in its database, or under a running node.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use rustix::process::Signal;

/// A tag that occurs in no file until it is pushed.
const TAG: &str = "acknowledged-last";

/// XORs `mask` into every occurrence of `text` in one of the node's log files.
fn corrupt(node: &Node, file: &str, text: &str, mask: u8) -> Result<()> {
    let path = node.data_dir.join("raft").join(file);
    let (bytes, file) = (fs::read(&path)?, OpenOptions::new().write(true).open(&path)?);
    let places: Vec<usize> =
        (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())).collect();
    ensure!(!places.is_empty(), "{} does not contain {text}", path.display());
    places.into_iter().try_for_each(|at| Ok(file.write_all_at(&[bytes[at] ^ mask], at as u64)?))
}

/// Zeroes the write-ahead file from the record with [`TAG`] to the last record. The end marker after it stays.
fn lose_tail(node: &Node) -> Result<()> {
    let path = node.data_dir.join("raft/log.wal");
    let mut bytes = fs::read(&path)?;
    let turn = bytes[..8].to_vec();
    let first =
        bytes.windows(TAG.len()).position(|window| window == TAG.as_bytes()).context("no such record")?;
    let records = bytes.chunks_mut(4096).skip(first / 4096).take_while(|page| page.starts_with(&turn));
    records.for_each(|page| page.fill(0));
    Ok(fs::write(path, bytes)?)
}

fn wal_has(dir: &Path, text: &str) -> bool {
    let bytes = fs::read(dir.join("raft/log.wal")).unwrap_or_default();
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// A cluster whose nodes all use their write-ahead files, and an image in it.
async fn start(nodes: usize) -> Result<(TestCluster, Image)> {
    let fixture = TestCluster::start(Plan::of(nodes)).await?;
    let image = fixture.push("shop", "first").await?;
    until("the write-ahead files are in use", WAIT_LIMIT, async || {
        fixture.nodes[0].put_manifest("shop", "warm-up", MANIFEST, image.manifest.clone()).await?;
        Ok(fixture.cluster.nodes.iter().all(|node| wal_has(&node.data_dir, "warm-up")))
    })
    .await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    Ok((fixture, image))
}

async fn push_tag(fixture: &TestCluster, through: usize, tag: &str, image: &Image) -> Result<()> {
    let response = fixture.nodes[through].put_manifest("shop", tag, MANIFEST, image.manifest.clone()).await?;
    ensure!(response.status == 201, "{response}");
    Ok(())
}

async fn status_says(fixture: &TestCluster, through: usize, text: &str) -> Result<()> {
    let says = async || {
        let (_, out, _) =
            fixture.cluster.admin.run(&fixture.cluster.nodes[through].client, &["cluster", "status"]).await?;
        Ok(out.contains(text))
    };
    until(&format!("the status says {text:?}"), WAIT_LIMIT, says).await.map(drop)
}

/// The node exits and recommends the repair. Then it is started with that.
fn repair(node: &mut Node) -> Result<()> {
    node.start()?;
    ensure!(node.wait(WAIT_LIMIT)?.and_then(|status| status.code()) == Some(1));
    let said = node.log_tail(3);
    ensure!(said.contains("--repair-log") && said.contains("Keep the data directory"), "{said}");
    node.command.push("--repair-log".to_owned());
    node.start()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lost_its_last_entries_elects_no_leader_without_them() {
    scenario("log-tail-election", LIMIT, async {
        let (mut fixture, image) = start(3).await?;
        let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
        let (corrupted, absent) = ((leader + 1) % 3, (leader + 2) % 3);
        fixture.cluster.nodes[absent].kill();
        push_tag(&fixture, leader, TAG, &image).await?;
        fixture.cluster.nodes[corrupted].kill();
        fixture.cluster.nodes[leader].kill();
        lose_tail(&fixture.cluster.nodes[corrupted])?;

        fixture.cluster.nodes[corrupted].start()?;
        fixture.cluster.nodes[absent].start()?;
        status_says(&fixture, absent, "abstains from elections").await?;
        // This waits for a leader for longer than an election takes.
        let response =
            fixture.nodes[absent].put_manifest("shop", "x", MANIFEST, image.manifest.clone()).await?;
        ensure!(response.status == 503, "a leader was elected without the entry: {response}");

        fixture.cluster.nodes[leader].start()?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.pulls("shop", TAG, &image).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_sends_lost_entries_again_and_the_follower_votes_again() {
    scenario("log-tail-follower", LIMIT, async {
        let (mut fixture, image) = start(3).await?;
        let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
        let corrupted = (leader + 1) % 3;
        push_tag(&fixture, leader, TAG, &image).await?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.cluster.nodes[corrupted].kill();
        lose_tail(&fixture.cluster.nodes[corrupted])?;
        fixture.cluster.nodes[corrupted].start()?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.pulls("shop", TAG, &image).await?;

        fixture.cluster.nodes[leader].kill();
        let is_elected = async || Ok(push_tag(&fixture, corrupted, "after", &image).await.is_ok());
        until("the other two elect a leader", WAIT_LIMIT, is_elected).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_corrects_a_flipped_bit_and_reports_a_lost_tail() {
    scenario("log-single", LIMIT, async {
        let (mut fixture, image) = start(1).await?;
        push_tag(&fixture, 0, "flipped", &image).await?;
        fixture.cluster.nodes[0].kill();
        corrupt(&fixture.cluster.nodes[0], "log.wal", "flipped", 1)?;
        fixture.cluster.start_all().await?;
        fixture.pulls("shop", "flipped", &image).await?;

        until("the write-ahead file is in use again", WAIT_LIMIT, async || {
            push_tag(&fixture, 0, TAG, &image).await?;
            Ok(wal_has(&fixture.cluster.nodes[0].data_dir, TAG))
        })
        .await?;
        fixture.cluster.nodes[0].kill();
        lose_tail(&fixture.cluster.nodes[0])?;
        fixture.cluster.nodes[0].start()?;
        status_says(&fixture, 0, "may have lost the changes after log entry").await?;
        fixture.expect_output(1, "cluster wait --for healthy --timeout 1s", "may have lost").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_keeps_its_images_when_its_log_is_deleted() {
    scenario("log-single-repair", LIMIT, async {
        let (mut fixture, image) = start(1).await?;
        push_tag(&fixture, 0, TAG, &image).await?;
        let node = &mut fixture.cluster.nodes[0];
        node.signal(Signal::TERM);
        node.wait(WAIT_LIMIT)?;
        fs::remove_file(node.data_dir.join("raft/log.redb"))?;
        repair(node)?;
        node.ready(WAIT_LIMIT).await?;
        fixture.pulls("shop", TAG, &image).await?;
        fixture.push("shop", "after").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_reports_a_log_that_became_corrupt_and_a_repair_keeps_the_member() {
    scenario("log-running", LIMIT, async {
        let (mut fixture, image) = start(3).await?;
        let ids = async |fixture: &TestCluster| {
            let status = fixture.json("cluster status").await?;
            anyhow::Ok([0, 1, 2].map(|member| status["members"][member]["id"].clone()))
        };
        push_tag(&fixture, 0, TAG, &image).await?;
        // The database rewrites its last page from memory, so more entries must follow. The restart moves them all there.
        for later in 0..30 {
            push_tag(&fixture, 0, &format!("later-{later}"), &image).await?;
        }
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        let before = ids(&fixture).await?;
        fixture.cluster.nodes[2].kill();
        fixture.cluster.nodes[2].start()?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;

        corrupt(&fixture.cluster.nodes[2], "log.redb", TAG, 1)?;
        fixture.expect_exit(1, "scrub").await?;
        status_says(&fixture, 0, "has a corrupt Raft log").await.or_else(|error| {
            // The node exits if it needs that page first.
            if fixture.cluster.nodes[2].is_running() { Err(error) } else { Ok(()) }
        })?;
        fixture.cluster.nodes[2].signal(Signal::TERM);
        fixture.cluster.nodes[2].wait(WAIT_LIMIT)?;
        repair(&mut fixture.cluster.nodes[2])?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.pulls("shop", TAG, &image).await?;
        ensure!(ids(&fixture).await? == before, "the node has another id");
        ensure!(fixture.cluster.nodes[2].data_dir.join("raft/corrupt-logs/1/log.redb").exists());
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_warns_that_the_survivors_own_log_lost_entries() {
    scenario("log-recover", LIMIT, async {
        let (mut fixture, _) = start(3).await?;
        fixture.cluster.nodes[1..].iter_mut().for_each(Node::kill);
        let node = &mut fixture.cluster.nodes[0];
        // It saves its state machine when it stops, and so knows all members without its log.
        node.signal(Signal::TERM);
        node.wait(WAIT_LIMIT)?;
        OpenOptions::new().write(true).open(node.data_dir.join("raft/log.redb"))?.set_len(5000)?;
        repair(node)?;
        let warns = async || {
            Ok(fixture
                .expect_output(0, "recover --dry-run", "WARNING: the log of n1 was corrupt")
                .await
                .is_ok())
        };
        until("the dry run warns", WAIT_LIMIT, warns).await?;
        fixture.expect_output(0, "recover --lost n2 --lost n3", "which the log of n1 may have lost").await?;
        fixture.done()
    })
    .await;
}
