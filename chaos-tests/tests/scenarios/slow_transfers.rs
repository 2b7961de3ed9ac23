//! A node shuts down while a client pulls a blob slowly.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::report::scenario;
use rustix::process::Signal;

const LEN: u64 = 96 << 20;
/// How long the client takes for it: longer than a node takes to stop by default.
const TAKES: Duration = Duration::from_secs(45);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_lets_a_slow_pull_finish() {
    scenario("slow transfers", Duration::from_secs(240), run()).await;
}

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1).env("TROW_SERVER_STOP_WITHIN", "2m")).await?;
    let client = cluster.nodes[0].client().with_timeout(Duration::from_secs(120));
    let content = Content::random(LEN);
    let digest = content.digest();
    let pushed = client.push_blob("slow/one", content, &digest).await?;
    ensure!(pushed.status == 201, "the push is answered {}", pushed.status);

    let (node, began, mut told) = (&mut cluster.nodes[0], Instant::now(), None);
    let pulled = client
        .pull_blob_watched("slow/one", &digest, async |read| {
            if told.is_none() {
                node.signal(Signal::TERM);
                told = Some(Instant::now());
            }
            let due = TAKES.mul_f64(read as f64 / LEN as f64);
            tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
        })
        .await
        .context("the pull breaks off")?;
    let told = told.context("nothing was pulled")?;
    ensure!(pulled.len == LEN && pulled.digest == digest, "{pulled:?} instead of {digest}");
    ensure!(told.elapsed() > Duration::from_secs(40), "it took only {:?}", told.elapsed());
    let status = tokio::task::block_in_place(|| node.wait(Duration::from_secs(20)))?;
    ensure!(status.is_some_and(|status| status.success()), "the node ended with {status:?}");
    eprintln!("slow transfers: the node ended {:?} after it was told to", told.elapsed());
    cluster.done();
    Ok(())
}
