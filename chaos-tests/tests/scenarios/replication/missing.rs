//! What a rule reports and does when the source lacks something, or seems to.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::replication::is_idle;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Effect, Kind, Rule};
use chaos_tests::wait::until;
use reqwest::Method;

use super::rules::{ANYONE_DELETES, add, add_referrer, index, remote, signature_tag, with_mock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_with_a_failed_image_has_not_caught_up_until_it_is_dismissed() {
    scenario("replication-dismiss-image", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        add(&old, "app", "1");
        fixture.set_rule("mode: copy").await?;
        let complete = fixture.until_idle().await?["caught_up_at"].take();
        old.add_manifest("app", Some("broken"), Image::random(&[100]).manifest);
        fixture.until_rule(WAIT_LIMIT, |rule| rule["lag_ms"].as_u64() > Some(1000)).await?;
        let rule = fixture.pass().await?;
        ensure!(rule["failed"] == 1 && complete.is_string() && rule["caught_up_at"] == complete, "{rule}");
        fixture.expect_output(0, "replication status", "Not caught up").await?;
        fixture.expect_output(0, "cluster status", "the replication rule move has 1 failed item").await?;

        fixture.expect_output(1, "replication dismiss move app:1", "has not failed").await?;
        old.remove_tag("app", "broken");
        fixture.expect_exit(0, "replication dismiss move app:broken").await?;
        let rule = fixture.rule().await?;
        ensure!(rule["failed"] == 0 && rule["caught_up_at"] != complete, "{rule}");

        // The source still lists this tag.
        old.rule(Rule::new(Effect::Response(404)).path("app/manifests/1"));
        ensure!(fixture.pass().await?["failed"] == 1);
        fixture.expect_exit(0, "replication dismiss move app:1").await?;
        ensure!(fixture.pass().await?["failed"] == 0);
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dismissed_repository_is_not_expected_until_the_source_lists_its_tags_again() {
    scenario("replication-dismiss-repository", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let (image, _) = (add(&old, "gone", "1"), add(&old, "stays", "1"));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        fixture.expect_output(1, "replication dismiss move gone", "still lists its tags").await?;
        fixture.expect_output(1, "replication dismiss move typo", "has never found it").await?;
        let pinned = add(&old, "pinned", "1");
        old.remove_tag("pinned", "1");
        old.rule(Rule::new(Effect::Response(403)).path(pinned.blobs[1].0.hex()));
        fixture.expect_exit(0, &format!("replication run move pinned@{}", pinned.digest)).await?;
        fixture.expect_output(1, "replication dismiss move pinned", "still serves").await?;
        old.clear_rules();
        // Like distribution, the source keeps the name in its catalog.
        for status in [404, 403] {
            old.rule(Rule::new(Effect::Response(status)).path("/v2/gone/"));
            ensure!(fixture.pass().await?["failed"] == 1);
            fixture.expect_exit(0, "replication dismiss move gone").await?;
            let rule = fixture.pass().await?;
            ensure!(rule["failed"] == 0 && rule["caught_up_at"].is_string(), "{rule}");
            fixture.expect_output(0, "replication verify move", "gone was dismissed").await?;
            fixture.pulls("gone", "1", &image).await?;
            old.clear_rules();
            fixture.pass().await?;
        }
        fixture.expect_output(0, "audit --type replication.changed", "dismissed").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_referrers_api_that_disappears_fails_the_copy_and_the_verification() {
    scenario("replication-lost-referrers", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        add(&old, "app", "1");
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        let signature = add_referrer(&old, "app", &add(&old, "app", "2"))?;
        old.rule(Rule::new(Effect::Response(404)).kind(Kind::Referrers));
        fixture.expect_output(1, "replication finish move", "has served the referrers API for app").await?;
        fixture.lacks("app", "2").await?;
        old.clear_rules();
        fixture.expect_exit(0, "replication finish move").await?;
        fixture.pulls("app", &signature.digest.to_string(), &signature).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_follows_the_source_after_it_pointed_to_a_purged_image() {
    scenario("replication-past-a-purge", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let (first, leaked) = (add(&old, "app", "latest"), add(&old, "app", "leaked"));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        fixture.expect_exit(0, "delete app:leaked --purge").await?;
        old.add("app", "latest", &leaked);
        fixture.pass().await?;
        fixture.pulls("app", "latest", &first).await?;
        let fixed = add(&old, "app", "latest");
        fixture.pass().await?;
        fixture.pulls("app", "latest", &fixed).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_before_the_first_listing_is_kept() {
    scenario("replication-early-deletion", LIMIT, async {
        let (mut old, fixture) = with_mock(1).await?;
        let (deleted, other) = (fixture.push("app", "1").await?, add(&old, "app", "2"));
        old.add("app", "1", &deleted);
        old.down().await;
        fixture.set_rule("mode: copy").await?;
        fixture.expect_exit(0, &format!("delete app@{}", deleted.digest)).await?;
        old.up().await?;
        fixture.pass().await?;
        fixture.pulls("app", "2", &other).await?;
        fixture.lacks("app", "1").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_relayed_image_is_rejected_with_the_reason() {
    scenario("replication-relayed-deletion", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        fixture.set_policy(0, "access", ANYONE_DELETES).await?;
        let image = add(&old, "app", "1");
        old.rule(Rule::new(Effect::Response(403)).path(image.blobs[1].0.hex()));
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        for command in
            ["delete app:1", "delete app:1 --purge", &format!("delete app@{} --purge", image.digest)]
        {
            fixture.expect_output(1, command, "relays it from its source").await?;
        }
        let node = &fixture.nodes[0];
        ensure!(
            node.send("DELETE", node.request(Method::DELETE, "/v2/app/manifests/1")).await?.status == 409
        );
        fixture.expect_output(1, "delete app:typo --purge", "not found").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn narrowing_a_rule_names_the_queued_images_that_no_other_rule_takes_over() {
    scenario("replication-narrowed", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let image = add(&old, "shop/web", "1");
        fixture.set_rule("mode: copy, paused: true").await?;
        fixture.expect_exit(0, &format!("replication run move shop/web@{}", image.digest)).await?;
        let narrow = "rules:\n  move: {from: old, mode: copy, paused: true, repos: [bank/**]}";
        let said = fixture
            .set_policy(0, "replication", &format!("{narrow}\n  rest: {{from: old, mode: copy}}"))
            .await?;
        ensure!(!said.contains("from its queue"), "{said}");
        let said = fixture.set_policy(0, "replication", narrow).await?;
        ensure!(
            said.contains(&format!("drops 1 image from its queue, such as shop/web@{}", image.digest)),
            "{said}"
        );
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_is_itself_being_migrated_fails_the_verification() {
    scenario("replication-chain", LIMIT, async {
        let (old, middle) = with_mock(1).await?;
        let (_, late) = (add(&old, "app", "1"), add(&old, "app", "late"));
        old.rule(Rule::new(Effect::Response(403)).path(late.blobs[1].0.hex()));
        middle.set_rule("mode: migrate").await?;
        middle.until_idle().await?;
        let last = TestCluster::start(Plan::of(1).config(&remote(&middle.cluster.nodes[0].client))).await?;
        last.set_rule("mode: migrate, repos: [app]").await?;
        last.expect_output(1, "replication finish move", "the source is itself being migrated").await?;
        old.clear_rules();
        until("the image has arrived", WAIT_LIMIT, async || {
            middle.pass().await.map(|rule| is_idle(&rule) && rule["failed"] == 0)
        })
        .await?;
        last.expect_exit(0, "replication finish move").await?;
        last.pulls("app", "late", &late).await?;
        middle.done()?;
        last.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_is_copied_without_a_platform_only_after_repeated_failures() {
    scenario("replication-sparse-index", LIMIT * 2, async {
        let (old, fixture) = with_mock(1).await?;
        let (present, absent) = (add(&old, "app", "amd64"), Image::random(&[100]));
        old.add_manifest("app", Some("multi"), index(&[&present, &absent]));
        fixture.set_rule("mode: copy").await?;
        ensure!(fixture.until_idle().await?["failed"] == 1);
        fixture.lacks("app", "multi").await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 0).await?;
        ensure!(fixture.nodes[0].manifest("app", "multi").await?.status == 200);
        ensure!(fixture.findings(1).await? == ["app:multi broken_at_source"]);
        // A tag that has a complete image keeps it.
        old.add_manifest("app", Some("amd64"), index(&[&present, &absent]));
        ensure!(fixture.pass().await?["failed"] == 1);
        fixture.pulls("app", "amd64", &present).await?;
        fixture.expect_exit(0, "replication approve move app:amd64").await?;
        ensure!(fixture.until_idle().await?["failed"] == 0);
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_404_does_not_lose_the_signature_of_a_filtered_tag() {
    scenario("replication-signature-404", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let image = add(&old, "app", "v1");
        let (tag, referrer) = (signature_tag(&image.digest), add_referrer(&old, "app", &image)?);
        let signature = add(&old, "app", &tag);
        old.rule(Rule::new(Effect::Response(404)).path(&*tag).times(1));
        old.rule(Rule::new(Effect::Response(404)).kind(Kind::Referrers).times(1));
        fixture.set_rule("mode: copy, tags: ['v*']").await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"].is_string()).await?;
        fixture.pulls("app", &tag, &signature).await?;
        fixture.pulls("app", &referrer.digest.to_string(), &referrer).await?;

        // The evidence for the API outlasts the rule.
        old.rule(Rule::new(Effect::Response(404)).kind(Kind::Referrers));
        fixture.set_rule("mode: migrate").await?;
        fixture.expect_output(1, "replication finish move", "has served the referrers API before").await?;
        fixture.done()
    })
    .await;
}
