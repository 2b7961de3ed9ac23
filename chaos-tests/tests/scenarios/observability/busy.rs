//! `trow cluster wait --for settled` finishes under continuous pushes, because it covers only earlier writes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::report::scenario;
use tokio::task::JoinSet;

const REPO: &str = "busy/blobs";
const CLIENTS: usize = 4;
/// Pushes that a client has on their way at once, as for the layers of an image.
const AT_ONCE: usize = 4;
/// Blobs that are pushed between two rounds, at least, and how long that may take.
const MORE: usize = 50;
const LIMIT: Duration = Duration::from_secs(30);

/// The hex digests of what was acknowledged.
type Acked = Arc<Mutex<BTreeSet<String>>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_that_is_pushed_to_all_the_time_is_settled_all_the_same() {
    scenario("busy", Duration::from_secs(180), run()).await;
}

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(3)).await?;
    let (nodes, acked) = (cluster.clients(), Acked::default());
    let mut pushes = JoinSet::new();
    for number in 0..CLIENTS * AT_ONCE {
        pushes.spawn(push(nodes[number % nodes.len()].clone(), acked.clone()));
    }
    let summary = || acked.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let mut before = BTreeSet::new();
    for round in 0..3 {
        let until = Instant::now() + LIMIT;
        while summary().len() < before.len() + MORE {
            ensure!(Instant::now() < until, "before round {round} {} blobs were pushed", summary().len());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        before = summary();
        cluster.settled(Duration::from_secs(20)).await.with_context(|| format!("round {round}"))?;
        for node in &cluster.nodes {
            let held: BTreeSet<String> = node.stored_blobs().into_iter().collect();
            let lacks = before.difference(&held).count();
            ensure!(lacks == 0, "{} lacks {lacks} of {} blobs in round {round}", node.name, before.len());
        }
        ensure!(summary().len() > before.len(), "nothing was pushed during round {round}");
    }
    if let Some(ended) = pushes.try_join_next() {
        ended?.context("a client ended")?;
    }
    eprintln!("{} blobs pushed meanwhile", summary().len());
    pushes.shutdown().await;
    cluster.done();
    Ok(())
}

/// Pushes small blobs, one after the other.
async fn push(node: Client, acked: Acked) -> Result<()> {
    loop {
        let content = Content::random(1000);
        let digest = content.digest();
        if node.push_blob_by_post(REPO, content, &digest).await?.status == 201 {
            acked.lock().unwrap_or_else(PoisonError::into_inner).insert(digest.hex());
        }
    }
}
