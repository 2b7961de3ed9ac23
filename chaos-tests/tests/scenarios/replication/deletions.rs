//! A 404 of the source proves nothing, and a deletion here is final.

use anyhow::ensure;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::upstream::{Dialect, Effect, Kind, Rule};
use reqwest::Method;

use super::rules::{ANYONE_DELETES, add, add_referrer, index, signature_tag, with_mock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_404_neither_drops_a_queued_image_nor_undoes_a_deletion() {
    scenario("replication-404", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let [untagged, ..] = ["moved", "moved", "deleted"].map(|tag| add(&old, "app", tag));
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        fixture.expect_exit(0, "delete app:deleted").await?;
        fixture.set_rule("mode: migrate, paused: true").await?;
        fixture.expect_exit(0, &format!("replication run move app@{}", untagged.digest)).await?;
        add(&old, "hidden", "1");
        old.rule(Rule::new(Effect::Response(404)).path("/v2/app/"));
        old.rule(Rule::new(Effect::Response(404)).path("/v2/hidden/"));
        fixture.set_rule("mode: migrate").await?;
        ensure!(fixture.until_idle().await?["failed"] == 3);
        let queued = format!("app@{} broken_at_source", untagged.digest);
        ensure!(fixture.findings(1).await? == ["app failed", &queued, "hidden failed"]);
        ensure!(fixture.nodes[0].manifest("app", &untagged.digest.to_string()).await?.status == 503);

        old.clear_rules();
        fixture.expect_output(0, "replication finish move", "trow export").await?;
        fixture.pulls("app", &untagged.digest.to_string(), &untagged).await?;
        fixture.lacks("app", "deleted").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_returns_with_its_attachments_except_the_revoked_ones() {
    scenario("replication-attachments", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        fixture.set_policy(0, "access", ANYONE_DELETES).await?;
        old.imitate(Dialect::Distribution);
        let image = add(&old, "app", "rc");
        let (tag, revoked) = (signature_tag(&image.digest), add_referrer(&old, "app", &image)?);
        let signature = add(&old, "app", &tag);
        old.add_manifest("app", tag.strip_suffix(".sig"), index(&[&revoked]));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        let node = &fixture.nodes[0];
        let revocation = node.request(Method::DELETE, &format!("/v2/app/manifests/{}", revoked.digest));
        ensure!(node.send("DELETE", revocation).await?.status == 202);
        let added = add_referrer(&old, "app", &image)?;
        old.add_manifest("app", tag.strip_suffix(".sig"), index(&[&revoked, &added]));
        fixture.pass().await?;
        fixture.lacks("app", &revoked.digest.to_string()).await?;

        fixture.expect_exit(0, "delete app").await?;
        // An attestation can also be a child of the image's index.
        old.add_manifest("app", Some("release"), index(&[&image, &added]));
        old.rule(Rule::new(Effect::Response(404)).path(format!("manifests/{}", image.digest)).times(1));
        fixture.pass().await?;
        fixture.pass().await?;
        fixture.pulls("app", &image.digest.to_string(), &image).await?;
        fixture.pulls("app", &tag, &signature).await?;
        fixture.pulls("app", &added.digest.to_string(), &added).await?;
        fixture.lacks("app", &revoked.digest.to_string()).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_repository_cannot_be_deleted_and_relays_nothing_that_was_purged() {
    scenario("replication-purge", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let leaked = add(&old, "app", "leaked");
        old.add_manifest("app", Some("broken"), Image::random(&[100]).manifest);
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        for line in ["delete app", "delete app --purge"] {
            fixture.expect_output(1, line, "has not copied app:broken").await?;
        }
        fixture.expect_exit(0, "delete app:leaked --purge").await?;
        old.add("app", "alias", &leaked);
        fixture.lacks("app", "alias").await?;
        fixture.pass().await?;
        fixture.lacks("app", "alias").await?;
        ensure!(fixture.nodes[0].pull_blob("app", &leaked.blobs[1].0).await?.status == 404);
        fixture.expect_exit(0, "replication approve move app:alias").await?;
        fixture.until_idle().await?;
        fixture.pulls("app", "alias", &leaked).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_approval_does_not_apply_to_a_later_push_or_deletion() {
    scenario("replication-approval", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let _ = ["pushed", "deleted"].map(|tag| add(&old, "app", tag));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        old.rule(Rule::new(Effect::Response(503)).kind(Kind::Manifest));
        for tag in ["pushed", "deleted"] {
            fixture.expect_exit(0, &format!("replication approve move app:{tag}")).await?;
        }
        fixture.until_rule(WAIT_LIMIT, |rule| rule["problem"].is_string()).await?;
        let fix = fixture.push("app", "pushed").await?;
        fixture.expect_exit(0, "delete app:deleted").await?;
        old.clear_rules();
        fixture.pass().await?;
        fixture.pulls("app", "pushed", &fix).await?;
        fixture.lacks("app", "deleted").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_outlasts_its_rule_until_no_rule_of_the_remote_covers_the_repository() {
    scenario("replication-owners", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let [image, _] = ["deleted", "kept"].map(|tag| add(&old, "shop/web", tag));
        add(&old, "bank/api", "1");
        let set =
            async |rules: &str| fixture.set_policy(0, "replication", &format!("rules: {{{rules}}}")).await;
        let (shop, all) =
            ("shop: {from: old, mode: migrate, repos: [shop/**]}", "move: {from: old, mode: migrate}");
        ensure!(set(&format!("{shop}, {all}")).await?.contains("the rule move is shadowed"));
        fixture.expect_output(0, "replication status move", "belong to the earlier rule shop").await?;
        fixture.expect_exit(0, "delete shop/web:deleted").await?;
        fixture.expect_output(0, "replication finish shop", "from the rule shop to move").await?;
        fixture.expect_output(0, "replication status move", "the rule shop is finished").await?;
        fixture.lacks("shop/web", "deleted").await?;
        ensure!(!set(all).await?.contains("warning"));
        fixture
            .expect_output(
                0,
                "replication status move",
                "with the current policy, repositories such as shop/",
            )
            .await?;
        fixture.pass().await?;
        fixture.lacks("shop/web", "deleted").await?;

        ensure!(
            set("move: {from: old, mode: migrate, repos: [bank/**]}")
                .await?
                .contains("covers shop/web any more")
        );
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"].is_string()).await?;
        old.rule(Rule::new(Effect::Response(503)));
        set(all).await?;
        ensure!(fixture.nodes[0].manifest("shop/web", "deleted").await?.status == 503);
        old.clear_rules();
        fixture.pass().await?;
        fixture.pulls("shop/web", "deleted", &image).await?;
        fixture.done()
    })
    .await;
}
