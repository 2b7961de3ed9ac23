//! All volumes are restored from snapshots that were taken in turn.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, SOON, TestCluster};
use rustix::process::Signal;

use super::{push_through, salvage, status_says};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_that_is_ahead_reports_it_and_its_images_are_salvaged() {
    scenario("volume-snapshots", LIMIT, async {
        // Pausing the leader for its snapshot must not cause an election.
        let mut site = TestCluster::start(Plan::of(3).env("TROW_RAFT_ELECTION", "3s..4s")).await?;
        site.push("shop", "early").await?;
        site.cluster.settled(SOON).await?;
        site.cluster.nodes[0].snapshot_volume()?;
        site.cluster.nodes[1].snapshot_volume()?;
        let late = push_through(&site, 2, "late").await?;
        site.cluster.nodes[0].restore_volume()?;
        site.cluster.nodes[1].restore_volume()?;
        site.cluster.nodes[2].signal(Signal::TERM);
        site.cluster.nodes[2].wait(SOON)?;
        site.cluster.nodes[0].start()?;
        site.cluster.nodes[1].start()?;
        push_through(&site, 0, "new").await?;

        site.cluster.nodes[2].start()?;
        for node in 0..3 {
            status_says(&site, node, "n3 has committed log entries that the leader lacks").await?;
        }
        ensure!(site.cluster.nodes[2].ready(std::time::Duration::ZERO).await.is_err());
        site.ends(0, "cluster remove n3").await?;
        status_says(&site, 0, "n3/raft.before").await?;
        let (code, salvaged, layout) = salvage(&site, 2, "raft.before", &[]).await?;
        ensure!(code == 0 && salvaged["images"] == serde_json::json!(["shop:late"]), "{salvaged}");
        site.ends(0, &format!("import {layout}")).await?;
        std::fs::remove_dir_all(site.cluster.nodes[2].data_dir.join("raft.before"))?;
        site.cluster.healthy(SOON).await?;
        site.pulls("shop", "late", &late).await?;
        site.done()
    })
    .await;
}
