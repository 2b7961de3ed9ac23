//! An import never moves a tag that was set later.

use chaos_tests::cluster::Plan;
use chaos_tests::content::Content;
use chaos_tests::layout::Layout;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_moves_a_tag_only_forward_unless_it_is_told_to_overwrite() {
    scenario("import-backup", LIMIT, async {
        let start = || TestCluster::start(Plan::of(1));
        let (source, copy) = tokio::try_join!(start(), start())?;
        let [older, newer] =
            ["older", "newer"].map(|name| source.cluster.root().join(name).display().to_string());
        let first = source.push("shop", "stable").await?;
        source.expect_exit(0, &format!("backup {older}")).await?;
        let second = source.push("shop", "stable").await?;
        source.expect_exit(0, &format!("backup {newer}")).await?;

        copy.expect_exit(0, &format!("import {older}")).await?;
        copy.expect_output(0, &format!("import {newer}"), "Moved shop:stable").await?;
        for cluster in [&source, &copy] {
            cluster.expect_output(1, &format!("import {older}"), "--overwrite").await?;
            cluster.expect_exit(0, &format!("import {older} --skip-conflicts")).await?;
            cluster.pulls("shop", "stable", &second).await?;
            cluster.expect_exit(0, &format!("import {older} --overwrite")).await?;
            cluster.pulls("shop", "stable", &first).await?;
        }
        // The order of two clusters cannot be compared.
        copy.push("shop", "stable").await?;
        copy.expect_exit(1, &format!("import {newer}")).await?;
        source.done()?;
        copy.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_tools_layout_moves_a_tag_only_with_overwrite() {
    scenario("import-other-tool", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        let mut commands = Vec::new();
        for name in ["first", "second"] {
            let layout = Layout::create(&fixture.cluster.root().join(name))?;
            layout.tag("stable", &layout.image("amd64", &[layout.layer(Content::random(100))?])?)?;
            commands.push(format!("import {} --into shop", layout.dir.display()));
        }
        fixture.expect_exit(0, &commands[0]).await?;
        fixture.expect_output(1, &commands[1], "--overwrite").await?;
        fixture.expect_output(0, &format!("{} --overwrite", commands[1]), "Moved shop:stable").await?;
        let pushed = fixture.push("shop", "stable").await?;
        fixture.expect_output(1, &commands[1], "--overwrite").await?;
        fixture.pulls("shop", "stable", &pushed).await?;
        fixture.done()
    })
    .await;
}
