//! The metadata of every node is moved aside, and the blobs stay.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;

const FLAG: &str = "--bootstrap-with-blobs";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_with_blobs_and_no_metadata_exits_and_starts_when_the_metadata_is_back() {
    scenario("orphaned-blobs-single", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(1)).await?;
        let image = fixture.push("shop", "v1").await?;
        let node = &mut fixture.cluster.nodes[0];
        node.kill();
        node.command.truncate(node.command.iter().position(|word| word == "--join").unwrap_or(usize::MAX));
        let (raft, aside) = (node.data_dir.join("raft"), node.data_dir.join("aside"));
        std::fs::rename(&raft, &aside)?;
        node.start()?;
        ensure!(node.wait(WAIT_LIMIT)?.and_then(|status| status.code()) == Some(1), "the node does not exit");
        ensure!(node.log_tail(3).contains(FLAG) && !raft.exists(), "{}", node.log_tail(3));
        std::fs::rename(&aside, &raft)?;
        fixture.cluster.start_all().await?;
        fixture.pulls("shop", "v1", &image).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_blobs_and_no_metadata_bootstrap_a_cluster_only_when_they_are_told_to() {
    scenario("orphaned-blobs", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(2)).await?;
        fixture.push("shop", "v1").await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        fixture.cluster.nodes.iter_mut().for_each(|node| node.kill());
        for node in &mut fixture.cluster.nodes {
            std::fs::remove_dir_all(node.data_dir.join("raft"))?;
            node.start()?;
        }
        until("both say why they wait", WAIT_LIMIT, async || {
            Ok(fixture.cluster.nodes.iter().all(|node| node.log_tail(20).contains(FLAG)))
        })
        .await?;
        for node in &mut fixture.cluster.nodes {
            node.kill();
            node.command.push(FLAG.to_owned());
        }
        fixture.cluster.start_all().await?;
        fixture.push("shop", "v2").await?;
        fixture.done()
    })
    .await;
}
