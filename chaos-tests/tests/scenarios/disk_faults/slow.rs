//! A disk with slow fsyncs is avoided, unless the other disks are equally slow.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::load::Acked;
use chaos_tests::report::scenario;
use chaos_tests::strace::Strace;
use chaos_tests::wait::until;
use chaos_tests::{audit, metrics, require};

use super::{LIMIT, REPO, WAIT, push_until_taken, status_says};

/// Too large to be answered without a look at its file.
const BLOB: u64 = 300_000;

fn slow_down(cluster: &Cluster, node: usize, by: Duration) -> Result<Strace> {
    let pid = cluster.nodes[node].pid().context("it does not run")?;
    Strace::delay(pid, &cluster.root().join(format!("strace{node}")), by)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_slow_disk_hands_over_and_takes_no_uploads_and_no_reads() {
    if require::tools(&["strace"]) {
        scenario("slow disk", LIMIT, one_is_slow()).await;
    }
}

async fn one_is_slow() -> Result<()> {
    // With four, each blob has a node that must ask another one for it.
    let mut cluster = Cluster::start(Plan::of(4)).await?;
    let (nodes, mut acked) = (cluster.clients(), Vec::new());
    let blobs: Vec<Content> = (0..16).map(|_| Content::random(BLOB)).collect();
    for blob in &blobs {
        ensure!(nodes[0].push_blob(REPO, *blob, &blob.digest()).await?.status == 201);
    }
    cluster.settled(WAIT).await?;
    let slow = cluster.leader(WAIT).await?;
    let other = (slow + 1) % 4;
    let delay = slow_down(&cluster, slow, Duration::from_secs(1))?;
    push_until_taken(&nodes[other], &mut acked).await?;
    status_says(&cluster, other, &format!("the disk of {} is slow", cluster.nodes[slow].name)).await?;
    let slow_one = &cluster.nodes[slow];
    let metric = async |name: &str, labels: &[&str]| metrics::read(slow_one, name, labels).await;
    ensure!(metric("trow_disk_slow", &[]).await? == 1.0);
    until("it hands over", WAIT, async || Ok(metric("trow_raft_is_leader", &[]).await? == 0.0)).await?;

    let open = async || -> Result<f64> {
        Ok(metric("trow_uploads", &["role=\"home\""]).await?
            + metric("trow_uploads", &["role=\"mirror\""]).await?)
    };
    let before = open().await?;
    for node in nodes.iter().cycle().take(24) {
        ensure!(node.start_upload(REPO).await?.status == 202);
    }
    ensure!(open().await? <= before, "it has a part in new uploads");

    let bytes = async |way: &str| metric("trow_peer_bytes_total", &["kind=\"blob\"", way]).await;
    let (sent, received) = (bytes("direction=\"out\"").await?, bytes("direction=\"in\"").await?);
    let pulled: Vec<Acked> = blobs.iter().map(|blob| Acked::Blob(REPO.to_owned(), blob.digest())).collect();
    audit::everything(&nodes, &pulled).await?;
    ensure!(bytes("direction=\"out\"").await? < sent + BLOB as f64, "others read from its disk");
    ensure!(bytes("direction=\"in\"").await? >= received + (16 * BLOB) as f64, "it reads from its own disk");

    push_until_taken(&nodes[slow], &mut acked).await.context("through the slow node")?;
    drop(delay);
    cluster.settled(WAIT).await?;
    audit::everything(&nodes, &acked).await?;
    cluster.done();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_disk_is_slow_where_most_are_as_busy() {
    if require::tools(&["strace"]) {
        scenario("busy disks", LIMIT, most_are_slow()).await;
    }
}

async fn most_are_slow() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(3)).await?;
    let (nodes, delay) = (cluster.clients(), Duration::from_millis(50));
    let delays = [slow_down(&cluster, 0, delay)?, slow_down(&cluster, 1, delay)?];
    // Twice as long as it takes to find a slow one.
    let end = Instant::now() + Duration::from_secs(6);
    for node in nodes.iter().cycle().take_while(|_| Instant::now() < end) {
        push_until_taken(node, &mut Vec::new()).await?;
    }
    let status = cluster.admin.status(&nodes[0]).await?;
    let speed = &status["members"][0]["disk"]["speed"];
    ensure!(speed["write_us"].as_u64() >= Some(50_000), "the delay had no effect: {speed}");
    for node in &cluster.nodes {
        ensure!(
            !node.log_tail(usize::MAX).contains("disk is slow, redirecting"),
            "{} takes itself for slow",
            node.name
        );
    }
    drop(delays);
    cluster.done();
    Ok(())
}
