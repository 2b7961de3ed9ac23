//! An index that has lost a platform is reported, and repaired from a backup.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::image::MANIFEST;
use chaos_tests::layout::INDEX;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_platform_is_deleted_only_by_force_and_then_reported_until_it_is_repaired() {
    scenario("backup-lost-platform", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(3)).await?;
        let dir = fixture.cluster.root().join("backups").display().to_string();
        let backup = format!("backup {dir} --keep 1");
        let platform = fixture.push("shop", "amd64").await?;
        let entry =
            json!({ "mediaType": MANIFEST, "digest": platform.digest, "size": platform.manifest.len() });
        let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [entry] });
        ensure!(fixture.nodes[0].put_manifest("shop", "1.0", INDEX, index.to_string().into()).await?.ok());
        fixture.expect_exit(0, &backup).await?;

        let delete = format!("delete shop@{}", platform.digest);
        fixture.expect_output(1, &delete, "(shop:1.0) lists this manifest").await?;
        fixture.expect_exit(0, &format!("{delete} --force")).await?;
        fixture.expect_exit(0, "gc run --now").await?;
        fixture.until_gone(&platform).await?;
        fixture.expect_output(0, "cluster status", "a platform was deleted").await?;
        fixture.expect_output(0, "lost list", "shop:1.0").await?;
        fixture.expect_output(4, &backup, "shop:1.0").await?;

        fixture.expect_output(0, &format!("lost repair {dir}"), "and 1 manifest").await?;
        fixture.pulls("shop", &platform.digest.to_string(), &platform).await?;
        ensure!(fixture.json("cluster status").await?["warnings"] == json!([]));
        let next = fixture.json(&backup).await?;
        ensure!(next["complete"] == true && next["rolled_back"].is_null(), "{next}");
        fixture.done()
    })
    .await;
}
