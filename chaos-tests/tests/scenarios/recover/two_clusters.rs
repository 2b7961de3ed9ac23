//! Two survivors are recovered separately.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::image::MANIFEST;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use serde_json::json;

use super::{cluster_id, push_through, salvage, start_alone, status_says, through};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_recovered_clusters_the_earlier_rejects_writes_and_is_merged_without_loss() {
    scenario("recover-twice", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(3)).await?;
        fixture.push("shop", "common").await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        fixture.cluster.nodes[0].kill();
        fixture.cluster.nodes[2].kill();
        let (code, said) = through(&fixture, 1, "recover --lost n1 --lost n3").await?;
        ensure!(code == 0, "{said}");
        let (earlier, first) = (cluster_id(&fixture, 1).await?, push_through(&fixture, 1, "first").await?);
        fixture.cluster.nodes[1].kill();
        start_alone(&mut fixture, 0).await?;
        fixture.expect_exit(0, "recover --lost n2 --lost n3").await?;
        let later = cluster_id(&fixture, 0).await?;

        // Without join addresses, n2 has only the addresses of the former members.
        let n2 = &mut fixture.cluster.nodes[1];
        n2.command.truncate(n2.command.iter().position(|word| word == "--join").unwrap_or(usize::MAX));
        n2.start()?;
        status_says(&fixture, 0, &format!("second cluster, {earlier}")).await?;
        status_says(&fixture, 1, &format!("second cluster, {later}")).await?;
        let rejected =
            fixture.nodes[1].put_manifest("shop", "other", MANIFEST, first.manifest.clone()).await?;
        ensure!(rejected.status == 503, "a write to the earlier cluster is {rejected}");
        ensure!(
            fixture.nodes[1].manifest("shop", "first").await?.status == 200,
            "it does not serve its images"
        );
        let second = fixture.push("shop", "second").await?;

        let n1 = fixture.cluster.nodes[0].peer.clone();
        let n2 = &mut fixture.cluster.nodes[1];
        n2.kill();
        n2.command.extend(["--join-recovered".to_owned(), later, "--join".to_owned(), n1]);
        n2.start()?;
        status_says(&fixture, 0, "later log entries").await?;
        let (code, salvaged, layout) = salvage(&fixture, 1, "raft.before", &[]).await?;
        let has_first =
            salvaged["images"].as_array().is_some_and(|images| images.contains(&json!("shop:first")));
        ensure!(code == 0 && has_first, "{salvaged}");
        fixture.expect_exit(0, &format!("import {layout}")).await?;
        let data_dir = &fixture.cluster.nodes[1].data_dir;
        ensure!(data_dir.join("raft.before.1/state").exists(), "the first changeover's metadata was deleted");
        std::fs::remove_dir_all(data_dir.join("raft.before"))?;
        std::fs::remove_dir_all(data_dir.join("raft.before.1"))?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.nodes.truncate(2);
        fixture.pulls("shop", "first", &first).await?;
        fixture.pulls("shop", "second", &second).await?;
        fixture.done()
    })
    .await;
}
