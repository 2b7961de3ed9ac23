//! The webhooks of all nodes, and their expected decisions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Cluster;
use chaos_tests::webhook::{Decision, Webhook};
use serde_json::Value;

/// As an API server sends it: a Pod with two more images besides the one in question.
const REVIEW: &str = include_str!("../../../../api/admission/tests/http/reviews/pod-create.json");
/// A node may have to look first.
const WAIT_LIMIT: Duration = Duration::from_secs(20);

/// Clients for the nodes' webhooks.
pub struct Hooks {
    /// The CA bundle that the clients trust.
    pub bundle: String,
    pub nodes: Vec<Webhook>,
}

/// Where a node has its webhook, the port after that of its ops listener.
fn address(ops: &str) -> Result<String> {
    let (host, port) = ops.rsplit_once(':').context("an address")?;
    Ok(format!("{host}:{}", port.parse::<u16>()? + 1))
}

/// Enables the webhook on nodes that have not started.
pub fn listen(cluster: &mut Cluster) -> Result<()> {
    for node in &mut cluster.nodes {
        node.command.extend(["--webhook-listen".to_owned(), address(&node.ops)?]);
    }
    Ok(())
}

impl Hooks {
    /// Returns clients for the running nodes.
    pub async fn of(cluster: &mut Cluster) -> Result<Hooks> {
        let running: Vec<_> = cluster.nodes.iter().filter(|node| node.pid().is_some()).collect();
        let first = running.first().context("no node runs")?;
        let (code, bundle, error) = cluster.admin.run(&first.client, &["webhook", "ca"]).await?;
        ensure!(code == 0, "trow webhook ca: exit {code}, {error}");
        let nodes = running.iter().map(|node| Webhook::new(&address(&node.ops)?, &bundle));
        let nodes = nodes.collect::<Result<_>>()?;
        Ok(Hooks { bundle, nodes })
    }

    /// Waits until every node returns the expected decision for each image.
    pub async fn expect_decisions(&self, images: &BTreeMap<String, bool>) -> Result<()> {
        for (image, allowed) in images {
            let review: Value = serde_json::from_str(&REVIEW.replace("docker.io/library/app:1", image))?;
            for node in &self.nodes {
                let until = Instant::now() + WAIT_LIMIT;
                loop {
                    let said = node.validate(&review).await;
                    if said.as_ref().is_ok_and(|verdict| (*verdict == Decision::Allowed) == *allowed) {
                        break;
                    }
                    ensure!(Instant::now() < until, "{image} is to be let in: {allowed}; {said:?}");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
        Ok(())
    }
}
