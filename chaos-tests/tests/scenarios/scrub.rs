//! The scrub finds corruption in data that no client reads.

mod blobs;
pub(crate) mod state;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Cluster;
use serde_json::Value;

const REPO: &str = "rots/image";
/// For each step, and for a whole scenario.
const LIMIT: Duration = Duration::from_secs(90);
const WHOLE: Duration = Duration::from_secs(300);

/// Runs `trow scrub` through the first node, and returns its report if it exits with `code`.
async fn scrub(cluster: &Cluster, code: i32) -> Result<Value> {
    let (exit, out, err) =
        cluster.admin.run(&cluster.nodes[0].client, &["scrub", "--output", "json"]).await?;
    ensure!(exit == code, "trow scrub exits with {exit}: {out}{err}");
    serde_json::from_str(&out).with_context(|| format!("no report: {out}{err}"))
}

/// Waits until `trow cluster status` through a node has these words.
async fn status_says(cluster: &Cluster, node: usize, words: &str) -> Result<()> {
    until(&format!("the status says {words:?}"), async || {
        Ok(cluster.admin.run(&cluster.nodes[node].client, &["cluster", "status"]).await?.1.contains(words))
    })
    .await
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    let end = Instant::now() + LIMIT;
    while !holds().await? {
        ensure!(Instant::now() < end, "not within {LIMIT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
