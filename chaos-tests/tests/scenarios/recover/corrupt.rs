//! The state of the most advanced survivor is corrupt.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, SOON, TestCluster};
use chaos_tests::wait::until;
use serde_json::json;

use super::start_alone;
use crate::scrub::state::rot;

const TAG: &str = "a-tag-that-rots";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_survivor_is_named_and_an_equal_intact_one_is_used_instead() {
    scenario("recover-corrupt", LIMIT, async {
        let mut site = TestCluster::start(Plan::of(4)).await?;
        let image = site.push("shop", TAG).await?;
        site.cluster.settled(SOON).await?;
        // The leader survives, so that both survivors get all of its entries.
        let intact = site.cluster.leader(SOON).await?.max(1);
        let mut recover = "recover".to_owned();
        for lost in (1..4).filter(|node| *node != intact) {
            site.cluster.nodes[lost].kill();
            recover += &format!(" --lost {}", site.cluster.nodes[lost].name);
        }
        until("there is no quorum", SOON, async || {
            let (one, other) = (&site.nodes[0], &site.nodes[intact]);
            let admin = &site.cluster.admin;
            Ok(admin.status(one).await?["quorum"] == false && admin.status(other).await?["quorum"] == false)
        })
        .await?;
        site.cluster.nodes[intact].kill();
        rot(&mut site.cluster.nodes[0], TAG.as_bytes())?;
        start_alone(&mut site, 0).await?;
        site.says(1, "recover --dry-run", "the metadata of n1 is corrupt").await?;

        start_alone(&mut site, intact).await?;
        let done = site.json(&recover).await?;
        ensure!(
            done["source"] == site.cluster.nodes[intact].name && done["corrupt"] == json!(["n1"]),
            "{done}"
        );
        site.nodes = site.cluster.clients();
        site.pulls("shop", TAG, &image).await?;
        site.done()
    })
    .await;
}
