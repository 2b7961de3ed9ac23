//! A recovery was a mistake: the majority comes back with images that the survivor lacks.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use rustix::process::Signal;
use serde_json::json;

use super::{lose_files, push_through, salvage, start_alone, status_says};
use crate::replication::rules::with_mock;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_that_a_mistaken_recovery_left_out_are_reported_and_salvaged() {
    scenario("recover-mistaken", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(3)).await?;
        fixture.push("shop", "moved").await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        // A killed node may lack entries that the other two have acknowledged.
        fixture.cluster.nodes[0].signal(Signal::TERM);
        fixture.cluster.nodes[0].wait(WAIT_LIMIT)?;
        let late = push_through(&fixture, 1, "late").await?;
        for command in [&["robot", "create", "late", "--expires", "1d"][..], &["delete", "shop:moved"]] {
            let (code, _, why) = fixture.cluster.admin.run(&fixture.cluster.nodes[1].client, command).await?;
            ensure!(code == 0, "{why}");
        }
        fixture.cluster.nodes[1].kill();
        fixture.cluster.nodes[2].kill();
        start_alone(&mut fixture, 0).await?;
        fixture.expect_output(0, "recover --lost n2 --lost n3", "Repeat every revocation since 20").await?;
        let moved = fixture.push("shop", "moved").await?;

        fixture.cluster.nodes[1].start()?;
        let status = status_says(&fixture, 0, "later log entries").await?;
        ensure!(status.contains("n2/raft.before") && status.contains("blobs are kept until"), "{status}");
        fixture.expect_exit(1, "cluster wait --for healthy --timeout 1s").await?;

        fixture.expect_output(0, "gc run --now", "even with --now").await?;
        ensure!(fixture.files(&late) == 2 * late.blobs.len(), "unsalvaged files were deleted");

        lose_files(&fixture, 1, &late)?;
        let (code, salvaged, _) = salvage(&fixture, 1, "raft.before", &[]).await?;
        ensure!(
            code == 1 && salvaged["images"] == json!([]) && salvaged["incomplete"] == json!(["shop:late"]),
            "{salvaged}"
        );
        let omitted = |kind: &str| {
            let mut all = salvaged["not_salvaged"].as_array().into_iter().flatten();
            all.find(|omitted| omitted["kind"] == kind).map(|omitted| omitted["names"].to_string())
        };
        ensure!(
            omitted("revocations").is_some() && omitted("robot_accounts").as_deref() == Some(r#"["late"]"#),
            "{salvaged}"
        );
        ensure!(omitted("deletions").is_some_and(|names| names.contains("shop:moved")), "{salvaged}");
        let n3 = fixture.cluster.nodes[2].data_dir.display().to_string();
        let (code, salvaged, layout) = salvage(&fixture, 1, "raft.before", &["--blobs", &n3]).await?;
        ensure!(code == 0 && salvaged["images"] == json!(["shop:late"]), "{salvaged}");
        fixture.expect_exit(0, &format!("import {layout}")).await?;
        let mut discard = tokio::process::Command::new(&fixture.cluster.admin.program);
        discard.arg("discard").arg(fixture.cluster.nodes[1].data_dir.join("raft.before"));
        ensure!(discard.status().await?.success());
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.nodes.truncate(2);
        fixture.pulls("shop", "late", &late).await?;
        fixture.pulls("shop", "moved", &moved).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvaging_the_only_node_saves_its_policies() {
    scenario("salvage-policies", LIMIT, async {
        let (_old, mut fixture) = with_mock(1).await?;
        let access = "rules: [{who: [anyone], can: [pull], repos: [public]}]";
        fixture.set_policy(0, "access", access).await?;
        fixture.set_rule("mode: copy").await?;
        fixture.expect_exit(0, "robot create ci --expires 1d").await?;
        let token = std::fs::read_to_string(&fixture.cluster.admin.token_file)?;
        let admin = fixture.nodes[0].clone().authorized(&format!("Bearer {}", token.trim()));
        let pushed = Image::random(&[10]).push(&admin, "f/imported_from/example.com/app", "1").await?;
        ensure!(pushed.status == 201, "{pushed}");
        fixture.cluster.nodes[0].kill();
        let (_, salvaged, layout) = salvage(&fixture, 0, "raft", &[]).await?;
        let saved = |kind: &str| format!("{layout}/trow-{kind}.yaml");
        let expected = json!({"access": saved("access"), "replication": saved("replication")});
        ensure!(salvaged["policies"] == expected, "{salvaged}");
        for kind in ["access", "replication"] {
            let original = fixture.cluster.root().join(format!("{kind}.yaml"));
            ensure!(std::fs::read(saved(kind))? == std::fs::read(original)?, "the {kind} policy differs");
        }
        let index = std::fs::read_to_string(format!("{layout}/index.json"))?;
        ensure!(
            index.contains("restricted"),
            "an image that required a login is salvaged without that: {index}"
        );
        let mut salvage = tokio::process::Command::new(&fixture.cluster.admin.program);
        salvage.arg("salvage").arg(fixture.cluster.nodes[0].data_dir.join("raft")).arg(&layout);
        let text = String::from_utf8(salvage.output().await?.stdout)?;
        ensure!(text.contains("trow access set") && !text.contains("trow replication set"), "{text}");
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_printed_commands_bring_back_images_over_their_quota_and_retention_keeps_them() {
    scenario("salvage-commands", LIMIT, async {
        let (mut old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
        let images = [old.push("shop", "1").await?, old.push("shop", "2").await?];
        let retention = "limits: [{repos: [shop], size: 1KiB}]\ndelete: [{repos: ['**'], tags: ['*'], unless: {pulled: 90d}}]";
        old.set_policy(0, "retention", retention).await?;
        old.cluster.nodes[0].kill();
        let mut salvage = tokio::process::Command::new(&old.cluster.admin.program);
        salvage.arg("salvage").arg(old.cluster.nodes[0].data_dir.join("raft")).arg(old.cluster.root().join("salvaged"));
        let text = String::from_utf8(salvage.output().await?.stdout)?;
        for command in text.lines().filter_map(|line| line.strip_prefix("  trow ")) {
            new.expect_exit(0, command).await?;
        }
        new.push("other", "unused").await?;
        until("only the unused image is due", WAIT_LIMIT, async || {
            let plan = new.expect_exit(0, "retention plan").await?;
            Ok(plan.contains("other:unused") && !plan.contains("shop:"))
        })
        .await?;
        new.pulls("shop", "2", &images[1]).await?;
        old.done()?;
        new.done()
    })
    .await;
}
