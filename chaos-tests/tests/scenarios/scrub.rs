//! The scrub finds corruption in data that no client reads.

mod blobs;
pub(crate) mod state;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Cluster;
use chaos_tests::wait::until_strict;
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
    until_strict(&format!("the status says {words:?}"), LIMIT, async || {
        Ok(cluster.admin.run(&cluster.nodes[node].client, &["cluster", "status"]).await?.1.contains(words))
    })
    .await
}
