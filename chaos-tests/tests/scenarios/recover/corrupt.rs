//! The state of the most advanced survivor is corrupt.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::json;

use super::start_alone;
use crate::scrub::state::rot;

const TAG: &str = "a-tag-that-rots";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_survivor_is_named_and_an_equal_intact_one_is_used_instead() {
    scenario("recover-corrupt", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(4)).await?;
        let image = fixture.push("shop", TAG).await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        // The leader survives, so that both survivors get all of its entries.
        let intact = fixture.cluster.leader(WAIT_LIMIT).await?.max(1);
        let mut recover = "recover".to_owned();
        for lost in (1..4).filter(|node| *node != intact) {
            fixture.cluster.nodes[lost].kill();
            recover += &format!(" --lost {}", fixture.cluster.nodes[lost].name);
        }
        until("there is no quorum", WAIT_LIMIT, async || {
            let (one, other) = (&fixture.nodes[0], &fixture.nodes[intact]);
            let admin = &fixture.cluster.admin;
            Ok(admin.status(one).await?["quorum"] == false && admin.status(other).await?["quorum"] == false)
        })
        .await?;
        fixture.cluster.nodes[intact].kill();
        rot(&mut fixture.cluster.nodes[0], TAG.as_bytes())?;
        start_alone(&mut fixture, 0).await?;
        fixture.expect_output(1, "recover --dry-run", "the metadata of n1 is corrupt").await?;

        start_alone(&mut fixture, intact).await?;
        let done = fixture.json(&recover).await?;
        ensure!(
            done["source"] == fixture.cluster.nodes[intact].name && done["corrupt"] == json!(["n1"]),
            "{done}"
        );
        fixture.nodes = fixture.cluster.clients();
        fixture.pulls("shop", TAG, &image).await?;
        fixture.done()
    })
    .await;
}
