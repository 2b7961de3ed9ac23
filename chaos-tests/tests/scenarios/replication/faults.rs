//! A source that fails, or sends wrong data.

use anyhow::{Context as _, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::metrics;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::replication::is_idle;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Effect, Guard, Hold, Kind, Rule, Upstream};
use chaos_tests::wait::until;
use serde_json::Value;

use super::rules::{HOST, ROBOT, add, add_referrer, remote_with_login, signature_tag, with_mock};

fn has_trouble(rule: &Value) -> bool {
    rule["failed"] != 0 || rule["problem"].is_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_that_the_source_sends_changes_a_copied_image_or_passes_verification() {
    scenario("replication-bad-source", LIMIT * 2, async {
        let (mut old, fixture) = with_mock(1).await?;
        let (kept, mut current) = (add(&old, "app", "kept"), add(&old, "app", "moving"));
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        let on = |kind, effect| Rule::new(effect).kind(kind);
        let faults = [
            Rule::new(Effect::Response(401)),
            Rule::new(Effect::Response(404)),
            Rule::new(Effect::Response(500)),
            on(Kind::Catalog, Effect::Truncate(10)),
            on(Kind::Tags, Effect::Truncate(20)),
            on(Kind::Tags, Effect::Response(200)),
            on(Kind::Manifest, Effect::CorruptFrom(50)),
            on(Kind::Manifest, Effect::Response(412)),
            on(Kind::Blob, Effect::CorruptFrom(50)),
            on(Kind::Blob, Effect::Response(404)),
            on(Kind::Referrers, Effect::Response(503)),
            on(Kind::Manifest, Effect::Header("warning", "299 - \"stale: no quorum\"".to_owned())),
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let what = format!("{fault:?}");
            old.rule(fault);
            let next = add(&old, "app", "moving");
            let (new_tag, new) = (format!("new{number}"), Image::random(&[100]));
            old.add("app", &new_tag, &new);
            fixture.expect_exit(0, "replication run move").await?;
            fixture.until_rule(WAIT_LIMIT, has_trouble).await.context(what.clone())?;
            fixture.findings(1).await.context(what.clone())?;
            fixture.pulls("app", "kept", &kept).await.context(what.clone())?;
            fixture.pulls("app", "moving", &current).await.context(what.clone())?;
            old.clear_rules();
            fixture.expect_exit(0, "replication run move").await?;
            fixture
                .until_rule(WAIT_LIMIT, |rule| is_idle(rule) && !has_trouble(rule))
                .await
                .context(what.clone())?;
            fixture.pulls("app", &new_tag, &new).await.context(what.clone())?;
            fixture.pulls("app", "moving", &next).await.context(what)?;
            current = next;
        }

        // An empty registry takes its place.
        old.down().await;
        let mut empty = Upstream::start().await?;
        empty.down().await;
        empty.address = old.address.clone();
        empty.up().await?;
        fixture.pass().await?;
        fixture.expect_exit(0, "gc run --now").await?;
        fixture.pulls("app", "kept", &kept).await?;
        fixture.pulls("app", "moving", &current).await?;
        fixture.expect_output(1, "replication finish move", "The rule is not finished").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_image_fails_alone_and_a_tag_waits_for_its_attachments() {
    scenario("replication-broken-image", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let (good, signed, attested) =
            (add(&old, "app", "good"), add(&old, "app", "signed"), add(&old, "app", "attested"));
        old.add_manifest("app", Some("broken"), Image::random(&[100]).manifest);
        for attachment in
            [add(&old, "app", &signature_tag(&signed.digest)), add_referrer(&old, "app", &attested)?]
        {
            old.rule(Rule::new(Effect::Response(500)).path(attachment.blobs[1].0.hex()));
        }
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        fixture.pulls("app", "good", &good).await?;
        for tag in ["broken", "signed", "attested"] {
            fixture.lacks("app", tag).await?;
        }
        fixture
            .expect_output(1, "replication verify move", "its copy failed: remote old: returned 500")
            .await?;
        fixture
            .expect_output(0, "replication status", "Failed: app:broken: the source lacks the blob")
            .await?;
        ensure!(
            metrics::read(&fixture.cluster.nodes[0], "trow_replication_queue", &["state=\"failed\""]).await?
                >= 3.0
        );

        old.clear_rules();
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 1 && is_idle(rule)).await?;
        fixture.pulls("app", "signed", &signed).await?;
        ensure!(fixture.findings(1).await? == ["app:broken broken_at_source"]);
        fixture.expect_output(1, "replication finish move", "--force").await?;
        fixture.expect_exit(0, "replication finish move --force").await?;
        ensure!(fixture.rule().await?["phase"] == "finished");
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_download_resumes_where_it_stopped() {
    scenario("replication-resume", LIMIT, async {
        const CUT: u64 = 20 << 20;
        let (old, fixture) = with_mock(3).await?;
        let image = Image::random(&[48 << 20]);
        old.add("app", "1", &image);
        let layer = image.blobs[1].0.hex();
        old.rule(Rule::new(Effect::Truncate(CUT)).method("GET").path(&*layer).times(2));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        fixture.pulls("app", "1", &image).await?;
        let start = |range: Option<String>| range?.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok();
        let downloads = old.requests().into_iter().filter(|request| request.target.contains(&*layer));
        let starts: Vec<u64> = downloads.map(|request| start(request.range).unwrap_or(0)).collect();
        ensure!(starts.len() == 3, "{starts:?}");
        let repeated: Vec<u64> = starts.windows(2).map(|pair| pair[0] + CUT - pair[1]).collect();
        eprintln!("bytes repeated after each cut: {repeated:?}");
        ensure!(repeated.iter().all(|bytes| *bytes <= 8 << 20));
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_miss_is_503_while_the_source_is_down_until_the_rule_has_completed_a_pass() {
    scenario("replication-outage", LIMIT, async {
        let (mut old, fixture) = with_mock(1).await?;
        let image = add(&old, "app", "1");
        let failed = add(&old, "app", "failed");
        old.rule(Rule::new(Effect::Response(403)).path(failed.blobs[1].0.hex()));
        old.down().await;
        fixture.set_rule("mode: migrate").await?;
        let response = fixture.nodes[0].manifest("app", "1").await?;
        ensure!(response.status == 503 && response.header("retry-after").is_some(), "{response}");
        fixture.until_rule(WAIT_LIMIT, has_trouble).await?;
        fixture.expect_output(0, "replication status", "Stalled: ").await?;
        let lag = async || {
            metrics::read(&fixture.cluster.nodes[0], "trow_replication_lag_seconds", &["rule=\"move\""]).await
        };
        until("the lag grows", WAIT_LIMIT, async || Ok(lag().await? >= 2.0)).await?;

        old.up().await?;
        fixture.until_rule(WAIT_LIMIT, |rule| is_idle(rule) && rule["failed"] == 1).await?;
        old.down().await;
        fixture.pulls("app", "1", &image).await?;
        ensure!(fixture.nodes[0].manifest("app", "failed").await?.status == 503);
        ensure!(fixture.nodes[0].tags("app").await?.to_string().contains(r#"["1","failed"]"#));
        let response = fixture.nodes[0].manifest("app", "2").await?;
        ensure!(response.status == 404 && response.header("warning").is_some(), "{response:?}");
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_image_is_copied_while_eight_large_downloads_are_stalled() {
    scenario("replication-download-slots", LIMIT, async {
        let ((old, fixture), hold) = (with_mock(1).await?, Hold::default());
        let large: Vec<Image> = (0..10).map(|_| Image::random(&[2 << 20])).collect();
        for (tag, image) in large.iter().enumerate() {
            old.add("large", &tag.to_string(), image);
            old.rule(Rule::new(Effect::StallAfter(1000, hold.clone())).path(image.blobs[1].0.hex()));
        }
        fixture.set_rule("mode: copy").await?;
        hold.reached(8, WAIT_LIMIT).await?;

        let small = add(&old, "small", "1");
        fixture.expect_exit(0, "replication run move").await?;
        let is_copied = async || fixture.pulls("small", "1", &small).await.map(|()| true);
        until("the small image is copied", WAIT_LIMIT, is_copied).await?;
        let layers = large.iter().map(|image| format!("/v2/large/blobs/{}", image.blobs[1].0));
        let started = layers.filter(|path| old.asked("GET", path) > 0).count();
        ensure!(started == 8, "{started} large downloads have started");

        hold.release();
        fixture.until_idle().await?;
        ensure!(fixture.findings(0).await?.is_empty());
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repositories_that_the_source_rejects_or_cannot_read_do_not_stall_the_others() {
    scenario("replication-failing-repositories", LIMIT, async {
        let (dir, old) = (tempfile::tempdir()?, Upstream::start().await?);
        for (repo, status) in [("a400", 400), ("a401", 401), ("a403", 403), ("a405", 405), ("a500", 500)] {
            add(&old, repo, "1");
            old.rule(Rule::new(Effect::Response(status)).kind(Kind::Token).path(repo));
        }
        add(&old, "broken", "1");
        old.rule(Rule::new(Effect::Response(503)).path("/v2/broken/"));
        let (image, user) = (add(&old, "works", "1"), Some((ROBOT.0.to_owned(), ROBOT.1.to_owned())));
        old.guard(Some(Guard::Bearer { realm: format!("http://{HOST}{}", Guard::REALM), user }));
        let fixture =
            TestCluster::start(Plan::of(1).config(&remote_with_login(&old.address, dir.path(), ROBOT)?))
                .await?;
        fixture.set_policy(0, "access", "rules: [{who: [anyone], can: [pull], repos: ['**']}]").await?;
        fixture.set_rule("mode: copy").await?;
        let rule = fixture.until_idle().await?;
        ensure!(rule["failed"] == 6 && rule["problem"].is_null(), "{rule}");
        fixture.pulls("works", "1", &image).await?;
        fixture.done()
    })
    .await;
}
