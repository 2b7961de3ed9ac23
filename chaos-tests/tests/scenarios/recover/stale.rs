//! A survivor was down while the members changed.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::json;

use super::{cluster_id, push_through, salvage, start_alone, status_says, through};

/// Only n4 runs, and has an image. n1 knows neither of them, and n4 is not among its join addresses.
async fn after_a_membership_change() -> Result<(TestCluster, Image)> {
    let mut fixture = TestCluster::start(Plan::of(3).config("[replication]\nfactor = 4\n")).await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.cluster.nodes[0].kill();
    fixture.cluster.add()?.start()?;
    let n4 = fixture.cluster.nodes[3].client();
    until("n4 votes", WAIT_LIMIT, async || {
        let status = fixture.cluster.admin.status(&n4).await?;
        let mut members = status["members"].as_array().into_iter().flatten();
        Ok(members.any(|member| member["name"] == "n4" && member["role"] == "voter"))
    })
    .await?;
    let image = push_through(&fixture, 3, "late").await?;
    until("n4 has the image", WAIT_LIMIT, async || {
        let has_files =
            image.blobs.iter().all(|(digest, _)| fixture.cluster.nodes[3].file_of(digest).exists());
        Ok(has_files && n4.manifest("shop", "late").await?.status == 200)
    })
    .await?;
    fixture.cluster.nodes[1].kill();
    fixture.cluster.nodes[2].kill();
    fixture.nodes = vec![fixture.cluster.nodes[0].client(), n4];
    Ok((fixture, image))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_through_a_stale_survivor_takes_the_state_of_a_member_that_it_does_not_know() {
    scenario("recover-stale", LIMIT, async {
        let (mut fixture, image) = after_a_membership_change().await?;
        start_alone(&mut fixture, 0).await?;
        until("n4 has connected to n1", WAIT_LIMIT, async || {
            Ok(through(&fixture, 0, "recover --dry-run").await?.1.contains("Reachable: n1, n4."))
        })
        .await?;
        let done = fixture.json("recover --lost n2 --lost n3").await?;
        ensure!(done["source"] == "n4" && done["survivors"] == json!(["n1", "n4"]), "{done}");
        fixture.pulls("shop", "late", &image).await?;
        fixture.push("shop", "after").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_a_recovery_did_not_know_stops_and_joins_only_when_it_is_told_to() {
    scenario("recover-overlooked", LIMIT, async {
        let (mut fixture, image) = after_a_membership_change().await?;
        fixture.cluster.nodes[3].kill();
        start_alone(&mut fixture, 0).await?;
        fixture.expect_exit(0, "recover --lost n2 --lost n3").await?;
        let advice = format!("--join-recovered {}", cluster_id(&fixture, 0).await?);

        let n4 = &mut fixture.cluster.nodes[3];
        n4.start()?;
        ensure!(n4.wait(WAIT_LIMIT)?.and_then(|status| status.code()) == Some(1), "n4 does not stop");
        ensure!(n4.log_tail(5).contains(&advice), "{}", n4.log_tail(5));
        status_says(&fixture, 0, "which the recovery did not know").await?;
        let (code, salvaged, layout) = salvage(&fixture, 3, "raft", &[]).await?;
        ensure!(code == 0 && salvaged["images"] == json!(["shop:late"]), "{salvaged}");
        fixture.expect_exit(0, &format!("import {layout}")).await?;

        fixture.cluster.nodes[3].command.extend(advice.split(' ').map(str::to_owned));
        fixture.cluster.nodes[3].start()?;
        status_says(&fixture, 0, "later log entries").await?;
        std::fs::remove_dir_all(fixture.cluster.nodes[3].data_dir.join("raft.before"))?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.pulls("shop", "late", &image).await?;
        fixture.done()
    })
    .await;
}
