//! The current version opens the data directories of every released version.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::audit;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;

use super::record::Record;
use super::{archive, review, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_one_released_node_is_read_back_whole() {
    scenario("released-one", Duration::from_secs(180), opened(1, "one")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_three_released_nodes_is_read_back_whole() {
    scenario("released-three", Duration::from_secs(400), opened(3, "three")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_an_upgraded_cluster_reaches_the_same_state() {
    scenario("released-joined", Duration::from_secs(400), async {
        for release in archive::releases()? {
            joined(&release).await.with_context(|| format!("what {release} wrote"))?;
        }
        Ok(())
    })
    .await;
}

async fn opened(nodes: usize, name: &str) -> Result<()> {
    for release in archive::releases()? {
        of_release(nodes, &release, name).await.with_context(|| format!("what {release} wrote"))?;
    }
    Ok(())
}

/// Starts the current version on a fixture, and raises the feature level.
async fn upgraded(nodes: usize, release: &str, name: &str) -> Result<(Cluster, Record)> {
    let mut cluster =
        Cluster::prepare(Plan::of(nodes).config(&(write::offline() + super::scan::ENABLED))).await?;
    review::listen(&mut cluster)?;
    if nodes == 1 {
        alone(&mut cluster)?;
    }
    let record = archive::unpack(&cluster, release, name)?;
    cluster.start_all().await?;
    risen(&mut cluster).await?;
    Ok((cluster, record))
}

/// The fixtures' logs are not compacted, so the new node replays entries of the release's feature level.
async fn joined(release: &str) -> Result<()> {
    let (mut cluster, _) = upgraded(3, release, "three").await?;
    cluster.add()?.start()?;
    cluster.healthy(Duration::from_secs(60)).await?;
    let nodes = cluster.clients();
    ensure!(nodes.len() == 4, "a node has exited");
    audit::same_state(&cluster.admin, &nodes).await?;
    cluster.done();
    Ok(())
}

async fn of_release(nodes: usize, release: &str, name: &str) -> Result<()> {
    let (mut cluster, record) = upgraded(nodes, release, name).await?;
    record.read_back(&mut cluster).await?;
    // What was changed by that, above all by a higher level, is read again.
    for node in &mut cluster.nodes {
        node.kill();
    }
    cluster.start_all().await?;
    record.read_back(&mut cluster).await.context("after another start")?;
    let (_, report, why) = cluster.admin.run(&cluster.nodes[0].client, &["scrub"]).await?;
    ensure!(report.matches("intact").count() == nodes, "the scrub takes old rows for damage: {report}{why}");
    cluster.done();
    Ok(())
}

/// Makes a single node use the default cluster directory, inside its data directory.
pub fn alone(cluster: &mut Cluster) -> Result<()> {
    std::fs::remove_dir_all(cluster.root().join("cluster"))?;
    let node = &mut cluster.nodes[0];
    for flag in ["--cluster-dir", "--join", "--bootstrap-expect"] {
        if let Some(at) = node.command.iter().position(|word| word == flag) {
            node.command.drain(at..at + 2);
        }
    }
    cluster.admin.token_file = node.data_dir.join("cluster/admin.token");
    Ok(())
}

/// Waits until the cluster reaches the current version's highest feature level.
pub async fn risen(cluster: &mut Cluster) -> Result<()> {
    let until = Instant::now() + Duration::from_secs(30);
    let client = cluster.clients().remove(0);
    loop {
        let status = cluster.admin.status(&client).await?;
        let level = status["level"].as_u64().context("a level")?;
        if level == u64::from(trow_raft_types::command::LEVEL) && status["members"][0]["max_level"] == level {
            return Ok(());
        }
        ensure!(Instant::now() < until, "the level stays {level}: {status}");
        // This is rejected until every member has reported its new version.
        cluster.admin.run(&cluster.nodes[0].client, &["cluster", "upgrade", "--finish"]).await?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
