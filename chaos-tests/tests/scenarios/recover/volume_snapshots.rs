//! All volumes are restored from snapshots that were taken in turn.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use rustix::process::Signal;

use super::{push_through, salvage, status_says};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_that_is_ahead_reports_it_and_its_images_are_salvaged() {
    scenario("volume-snapshots", LIMIT, async {
        // Pausing the leader for its snapshot must not cause an election.
        let mut fixture = TestCluster::start(Plan::of(3).env("TROW_RAFT_ELECTION", "3s..4s")).await?;
        fixture.push("shop", "early").await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        fixture.cluster.nodes[0].snapshot_volume()?;
        fixture.cluster.nodes[1].snapshot_volume()?;
        let late = push_through(&fixture, 2, "late").await?;
        fixture.cluster.nodes[0].restore_volume()?;
        fixture.cluster.nodes[1].restore_volume()?;
        fixture.cluster.nodes[2].signal(Signal::TERM);
        fixture.cluster.nodes[2].wait(WAIT_LIMIT)?;
        fixture.cluster.nodes[0].start()?;
        fixture.cluster.nodes[1].start()?;
        push_through(&fixture, 0, "new").await?;

        fixture.cluster.nodes[2].start()?;
        for node in 0..3 {
            status_says(&fixture, node, "n3 has committed log entries that the leader lacks").await?;
        }
        ensure!(fixture.cluster.nodes[2].ready(std::time::Duration::ZERO).await.is_err());
        fixture.expect_exit(0, "cluster remove n3").await?;
        status_says(&fixture, 0, "n3/raft.before").await?;
        let (code, salvaged, layout) = salvage(&fixture, 2, "raft.before", &[]).await?;
        ensure!(code == 0 && salvaged["images"] == serde_json::json!(["shop:late"]), "{salvaged}");
        fixture.expect_exit(0, &format!("import {layout}")).await?;
        std::fs::remove_dir_all(fixture.cluster.nodes[2].data_dir.join("raft.before"))?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.pulls("shop", "late", &late).await?;
        fixture.done()
    })
    .await;
}
