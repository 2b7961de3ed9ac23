//! Machines are replaced by empty ones, the next as soon as `/readyz` of the last is 200, under pulls.
//!
//! In a full run (`TROW_REPLACED=2000`, which is how many blobs there are) every machine is replaced twice;
//! otherwise once, and repair is slow enough that a node which is ready too early is seen.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::audit;
use chaos_tests::client::{self, Client};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tokio::task::JoinSet;
use trow_raft_types::Digest;

const REPO: &str = "replaced/blobs";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_every_machine_as_soon_as_the_last_is_ready_loses_nothing() {
    scenario("replaced", Duration::from_secs(1500), one_by_one()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_is_not_ready_while_the_only_holder_restarts() {
    scenario("replaced-holder", Duration::from_secs(180), only_holder_restarts()).await;
}

async fn one_by_one() -> Result<()> {
    let asked: Option<usize> = std::env::var("TROW_REPLACED").ok().and_then(|text| text.parse().ok());
    let (count, rounds) = (asked.unwrap_or(60), if asked.is_some() { 2 } else { 1 });
    let config = if asked.is_some() { "" } else { "[repair]\nrate = \"200KiB/s\"\n" };
    let mut cluster = Cluster::start(Plan::of(3).config(config)).await?;
    let digests = Arc::new(push(&cluster.clients(), count).await?);
    cluster.settled(Duration::from_secs(300)).await?;
    let pulls = Pulls::start(&cluster, &digests);
    for turn in 0..3 * rounds {
        let at = turn % 3;
        let began = Instant::now();
        pulls.serving[at].store(false, Ordering::Relaxed);
        let node = &mut cluster.nodes[at];
        node.kill();
        empty(node)?;
        node.start()?;
        node.ready(Duration::from_secs(300)).await?;
        let held = node.stored_blobs();
        let lacks = digests.iter().filter(|digest| !held.contains(&digest.hex())).count();
        ensure!(lacks == 0, "{} is ready without {lacks} of {count} blobs", node.name);
        pulls.serving[at].store(true, Ordering::Relaxed);
        eprintln!("replaced: {} was ready with {count} blobs after {:.1?}", node.name, began.elapsed());
    }
    let pulled = pulls.stop().await?;
    eprintln!("replaced: {pulled} pulls meanwhile");
    ensure!(pulled > 50, "only {pulled} pulls went on");
    cluster.settled(Duration::from_secs(300)).await?;
    for node in cluster.clients() {
        everything(&node, &digests).await?;
    }
    cluster.done();
    Ok(())
}

async fn only_holder_restarts() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1).config("[repair]\nrate = \"200KiB/s\"\n")).await?;
    let digests = push(&cluster.clients(), 60).await?;
    cluster.add()?.start()?;
    let until = Instant::now() + Duration::from_secs(60);
    while cluster.nodes[1].stored_blobs().len() < 5 {
        ensure!(Instant::now() < until, "nothing is copied: {}", cluster.nodes[1].log_tail(20));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.nodes[0].kill();
    let until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < until {
        let (status, body) = readyz(&cluster.nodes[1]).await?;
        ensure!(
            status == 503,
            "it is ready with {} of 60 blobs: {body}",
            cluster.nodes[1].stored_blobs().len()
        );
        let reason = body["reason"].as_str().context("a reason")?;
        ensure!(reason.starts_with("joining: waiting for"), "the reason is {reason:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // As it was before, a newcomer that restarts is one still.
    cluster.nodes[1].kill();
    cluster.start_all().await?;
    ensure!(cluster.nodes[1].stored_blobs().len() == digests.len(), "it is ready too early");
    // What it has counts: the first may go.
    cluster.nodes[0].kill();
    everything(&cluster.nodes[1].client(), &digests).await?;
    cluster.done();
    Ok(())
}

async fn push(nodes: &[Client], count: usize) -> Result<Vec<Digest>> {
    let pushes = stream::iter((0..count).map(|index| async move {
        let (node, content) = (&nodes[index % nodes.len()], Content::random(10_000));
        let digest = content.digest();
        let response = node.push_blob_by_post(REPO, content, &digest).await?;
        ensure!(response.status == 201, "push {index} through {}: {response}", node.node);
        Ok(digest)
    }));
    pushes.buffer_unordered(8).try_collect().await
}

async fn everything(node: &Client, digests: &[Digest]) -> Result<()> {
    let reads = stream::iter(digests.iter().map(|digest| audit::blob(node, REPO, digest)));
    reads.buffer_unordered(8).try_collect().await
}

/// As a new machine has it.
fn empty(node: &Node) -> Result<()> {
    for entry in std::fs::read_dir(&node.data_dir)? {
        let path = entry?.path();
        if path.is_dir() { std::fs::remove_dir_all(path)? } else { std::fs::remove_file(path)? }
    }
    Ok(())
}

async fn readyz(node: &Node) -> Result<(u16, Value)> {
    let reply =
        client::http(Duration::from_secs(5)).get(format!("http://{}/readyz", node.ops)).send().await?;
    Ok((reply.status().as_u16(), serde_json::from_slice(&reply.bytes().await?)?))
}

/// Clients of a load balancer that asks `/readyz`: they pull through nodes that are ready. None may fail.
struct Pulls {
    serving: Arc<[AtomicBool; 3]>,
    stop: Arc<AtomicBool>,
    done: Arc<AtomicUsize>,
    tasks: JoinSet<Result<()>>,
}

impl Pulls {
    fn start(cluster: &Cluster, digests: &Arc<Vec<Digest>>) -> Pulls {
        let serving = Arc::new([true, true, true].map(AtomicBool::new));
        let (stop, done) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let mut tasks = JoinSet::new();
        for (at, node) in cluster.nodes.iter().map(Node::client).enumerate() {
            let (serving, stop, done) = (serving.clone(), stop.clone(), done.clone());
            let digests = digests.clone();
            tasks.spawn(async move {
                let mut next = at * 101;
                while !stop.load(Ordering::Relaxed) {
                    tokio::time::sleep(Duration::from_millis(30)).await;
                    if !serving[at].load(Ordering::Relaxed) {
                        continue;
                    }
                    next += 37;
                    let pulled = audit::blob(&node, REPO, &digests[next % digests.len()]).await;
                    // The machine may have gone in the middle of it.
                    if serving[at].load(Ordering::Relaxed) {
                        pulled?;
                        done.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Ok(())
            });
        }
        Pulls { serving, stop, done, tasks }
    }

    async fn stop(mut self) -> Result<usize> {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(task) = self.tasks.join_next().await {
            task?.context("a pull while machines are replaced")?;
        }
        Ok(self.done.load(Ordering::Relaxed))
    }
}
