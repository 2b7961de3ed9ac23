//! Rules that push to another registry.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::fault_proxy::{Fault, FaultProxy};
use chaos_tests::image::Image;
use chaos_tests::layout::INDEX;
use chaos_tests::registry::Registry;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use serde_json::Value;
use trow_raft_types::Digest;

use super::large_copy::{SIGNATURE_FORMS, sign};
use super::rules::{index, referrer, remote, remote_with_login, signature_tag};
use crate::pull_through::private::WONDERLAND;
use crate::secondary::sites::{Network, done, logged_in};

const OPEN: &str = "rules: [{who: [anyone], can: [push, delete], repos: ['**']}]";

async fn set_rule(fixture: &TestCluster, fields: &str) -> Result<()> {
    let rule = format!("rules:\n  move: {{ mode: copy, to: old, every: 1s, {fields} }}");
    fixture.set_policy(0, "replication", &rule).await.map(drop)
}

/// Waits until everything that exists now was pushed or has failed.
async fn next_pass(fixture: &TestCluster) -> Result<Value> {
    fixture.expect_exit(0, "replication run move").await?;
    fixture.until_idle().await
}

async fn verify_signatures(cosign: &Tool, image: &str) -> Result<()> {
    for form in SIGNATURE_FORMS {
        let flags = "verify --insecure-ignore-tlog=true --allow-http-registry --key cosign.pub";
        cosign.run(&flags.split(' ').chain([form, image]).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signed_images_reach_distribution_despite_a_rate_limit_and_a_killed_leader() {
    if !require::tools(&["docker-registry", "cosign", "crane"]) {
        return;
    }
    scenario("replication-push", LIMIT, async {
        let dir = tempfile::tempdir()?;
        let (partner, link) =
            (Registry::start(&dir.path().join("partner")).await?, FaultProxy::start().await?);
        link.forward_to([partner.address.clone()]);
        let mut fixture = TestCluster::start(Plan::of(3).config(&remote(&link.address))).await?;
        let cosign = sign(&fixture.cluster.nodes[0].client, dir.path()).await?;
        let mut images = vec![Image::random(&[20_000_000])];
        images.extend((0..15).map(|_| Image::random(&[1000])));
        for (number, image) in images.iter().enumerate() {
            ensure!(image.push(&fixture.nodes[0], "app", &format!("v{number}")).await?.status == 201);
        }
        // distribution has no referrers API, so these share one tag.
        let referrers = [referrer(&images[1])?, referrer(&images[1])?];
        for image in &referrers {
            ensure!(image.push(&fixture.nodes[0], "app", &image.digest.to_string()).await?.status == 201);
        }
        fixture.push("app", "snapshot").await?;
        fixture.push("private", "v1").await?;

        link.inject(Fault::Status(429), "PUT /v2/acme/app/blobs", 3);
        link.inject(Fault::Cut, "PUT /v2/acme/app/manifests/v2", usize::MAX);
        set_rule(&fixture, "repos: [app, signed], tags: ['v*'], prefix: { target: acme }").await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["copied_tags"].as_u64() > Some(3)).await?;
        let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
        fixture.cluster.nodes[leader].kill();
        fixture.cluster.start_all().await?;
        ensure!(fixture.rule().await?["caught_up_at"].is_null());
        link.heal();
        let rule = next_pass(&fixture).await?;
        ensure!(rule["failed"] == 0 && rule["caught_up_at"].is_string(), "{rule}");

        let client = partner.client();
        for (number, image) in images.iter().enumerate() {
            ensure!(client.manifest("acme/app", &format!("v{number}")).await?.body == image.manifest);
            for (digest, _) in &image.blobs {
                chaos_tests::audit::blob(&client, "acme/app", digest).await?;
            }
        }
        let listed = client.manifest("acme/app", &format!("sha256-{}", images[1].digest.hex())).await?;
        ensure!(
            referrers.iter().all(|image| String::from_utf8_lossy(&listed.body).contains(&image.digest.hex()))
        );
        ensure!(
            client.manifest("acme/app", "snapshot").await?.status == 404
                && client.tags("acme/private").await?.status == 404
        );
        verify_signatures(&cosign, &format!("{}/acme/signed:v1", partner.address)).await?;

        link.take_requests();
        let caught_up_at = fixture.rule().await?["caught_up_at"].take();
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"] != caught_up_at).await?;
        ensure!(link.take_requests().is_empty(), "an unchanged pass sends requests");
        fixture.expect_output(0, "replication finish move", "The rule move is finished").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_that_another_trow_rejects_fails_alone_and_nothing_is_deleted_there() {
    if !require::tools(&["cosign", "crane"]) {
        return;
    }
    scenario("replication-push-trow", LIMIT, async {
        let dir = tempfile::tempdir()?;
        let users = dir.path().join("users");
        std::fs::write(&users, WONDERLAND)?;
        let mut partner = TestCluster::start(Plan::of(1).config(&format!("auth.htpasswd = {users:?}"))).await?;
        let access = "rules: [{who: [alice], can: [push, delete], repos: ['**']}, {who: [anyone], can: [pull], repos: [signed]}]\n\
                      immutable: [{repos: ['**'], tags: ['v*']}]";
        partner.set_policy(0, "access", access).await?;
        partner.nodes = vec![logged_in(&partner.nodes[0], ("alice", "wonderland"))];
        let address = &partner.cluster.nodes[0].client;
        let fixture = TestCluster::start(Plan::of(1).config(&remote_with_login(address, dir.path(), ("alice", "wonderland"))?)).await?;
        fixture.set_policy(0, "access", OPEN).await?;
        let cosign = sign(&fixture.cluster.nodes[0].client, dir.path()).await?;
        let (theirs, _) = (partner.push("app", "v1").await?, partner.push("app", "latest").await?);
        let (_, latest, deleted) = (fixture.push("app", "v1").await?, fixture.push("app", "latest").await?, fixture.push("app", "old").await?);

        let preview = dir.path().join("preview.yaml");
        std::fs::write(&preview, "version: 1\nrules: { move: { mode: copy, to: old } }")?;
        let command = format!("replication verify move --file {}", preview.display());
        fixture.expect_output(1, &command, "0 broken at source, 0 unsupported, 0 failed").await?;
        set_rule(&fixture, "").await?;
        ensure!(next_pass(&fixture).await?["failed"] == 2, "the first pass has overwritten a tag");
        fixture.expect_exit(1, "replication approve move").await?;
        fixture.expect_exit(0, "replication approve move app:latest").await?;
        fixture.expect_exit(0, "replication approve move app:v1").await?;
        let rule = fixture.until_idle().await?;
        ensure!(rule["failed"] == 1 && rule["failures"].to_string().contains("immutable") && rule["caught_up_at"].is_null(), "{rule}");
        ensure!(fixture.findings(1).await? == ["app:v1 missing"]);
        partner.pulls("app", "v1", &theirs).await?;
        partner.pulls("app", "latest", &latest).await?;
        verify_signatures(&cosign, &format!("{address}/signed:v1")).await?;

        fixture.expect_exit(0, "delete app:v1").await?;
        fixture.expect_exit(0, "delete app:old").await?;
        let moved = fixture.push("app", "latest").await?;
        until("the tag moves", WAIT_LIMIT, async || partner.pulls("app", "latest", &moved).await.map(|()| true)).await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 0 && rule["caught_up_at"].is_string()).await?;
        partner.pulls("app", "old", &deleted).await?;
        partner.expect_exit(0, "delete app:latest").await?;
        ensure!(fixture.findings(1).await? == ["app:latest missing"]);
        next_pass(&fixture).await?;
        partner.pulls("app", "latest", &moved).await?;
        partner.done()?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_repairs_missing_parts_but_keeps_what_others_have_pushed_to_the_remote() {
    scenario("replication-push-again", LIMIT, async {
        let partner = TestCluster::start(Plan::of(1)).await?;
        let mut fixture =
            TestCluster::start(Plan::of(1).config(&remote(&partner.cluster.nodes[0].client))).await?;
        partner.set_policy(0, "access", OPEN).await?;
        let (child, signature) = (Image::random(&[100]), Image::random(&[100]));
        let (node, list) = (&fixture.nodes[0], index(&[&child]));
        let signature_tag = format!("acme-{}", signature_tag(&Digest::sha256(&list)));
        child.push(node, "app", &child.digest.to_string()).await?;
        ensure!(node.put_manifest("app", "v1", INDEX, list).await?.status == 201);
        signature.push(node, "app", &signature_tag).await?;
        let own = fixture.push("app", "v2").await?;
        set_rule(&fixture, "tags: ['v*']").await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"].is_string()).await?;
        partner.pulls("app", &signature_tag, &signature).await?;

        let countersigned = Image::of([&signature.blobs[..], &Image::random(&[100]).blobs[1..]].concat());
        countersigned.push(&partner.nodes[0], "app", &signature_tag).await?;
        let newer = partner.push("app", "v2").await?;
        partner.expect_exit(0, &format!("delete app@{} --force", child.digest)).await?;
        fixture.cluster.nodes[0].kill();
        fixture.cluster.start_all().await?;
        let rule = fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 1 && rule["waiting"] == 0).await?;
        ensure!(rule["failures"].to_string().contains("did not push"), "{rule}");
        partner.pulls("app", "v2", &newer).await?;
        partner.pulls("app", &child.digest.to_string(), &child).await?;

        set_rule(&fixture, "tags: ['v*', other]").await?;
        next_pass(&fixture).await?;
        partner.pulls("app", "v2", &newer).await?;
        fixture.expect_exit(0, "replication approve move app:v2").await?;
        until("the approved tag is pushed", WAIT_LIMIT, async || {
            partner.pulls("app", "v2", &own).await.map(|()| true)
        })
        .await?;
        partner.pulls("app", &signature_tag, &countersigned).await?;
        ensure!(fixture.findings(0).await?.is_empty());
        partner.done()?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_responses_of_a_proxy_confirm_nothing_and_hide_no_referrer_of_the_remote() {
    if !require::tools(&["docker-registry"]) {
        return;
    }
    scenario("replication-push-proxy", LIMIT, async {
        let dir = tempfile::tempdir()?;
        let (partner, link) =
            (Registry::start(&dir.path().join("partner")).await?, FaultProxy::start().await?);
        link.forward_to([partner.address.clone()]);
        let fixture = TestCluster::start(Plan::of(1).config(&remote(&link.address))).await?;
        let image = fixture.push("app", "v1").await?;
        link.inject(Fault::Body("<h1>Log in</h1>"), "PUT /v2/app/manifests/v1", usize::MAX);
        set_rule(&fixture, "").await?;
        let rule =
            fixture.until_rule(WAIT_LIMIT, |rule| rule.to_string().contains("200 instead of 201")).await?;
        ensure!(rule["copied_tags"] == 0 && rule["caught_up_at"].is_null(), "{rule}");
        link.heal();
        next_pass(&fixture).await?;

        let (theirs, own, there) = (referrer(&image)?, referrer(&image)?, partner.client());
        let tag = format!("sha256-{}", image.digest.hex());
        theirs.push(&there, "app", &theirs.digest.to_string()).await?;
        ensure!(there.put_manifest("app", &tag, INDEX, index(&[&theirs])).await?.status == 201);
        link.inject(Fault::Status(404), "GET ", usize::MAX);
        own.push(&fixture.nodes[0], "app", &own.digest.to_string()).await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 1).await?;
        link.heal();
        next_pass(&fixture).await?;
        let listed = String::from_utf8(there.manifest("app", &tag).await?.body.into())?;
        ensure!(listed.contains(&theirs.digest.hex()) && listed.contains(&own.digest.hex()), "{listed}");
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_that_wait_for_the_bandwidth_limit_do_not_time_out() {
    scenario("replication-push-bandwidth", LIMIT, async {
        let (partner, link) = (TestCluster::start(Plan::of(1)).await?, FaultProxy::start().await?);
        link.forward_to([partner.cluster.nodes[0].client.clone()]);
        let settings = format!("{}bandwidth = '200KiB/s'\ntimeout = '2s'\n", remote(&link.address));
        let fixture = TestCluster::start(Plan::of(1).config(&settings)).await?;
        let image = Image::random(&[350_000; 4]);
        image.push(&fixture.nodes[0], "app", "v1").await?;
        set_rule(&fixture, "").await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"].is_string()).await?;
        partner.pulls("app", "v1", &image).await?;
        let uploads = link.take_requests().into_iter().filter(|line| line.starts_with("PUT /v2/app/blobs/"));
        ensure!(uploads.count() == image.blobs.len(), "an upload was repeated");
        partner.done()?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_pushes_nothing_until_it_has_caught_up() {
    scenario("replication-push-secondary", LIMIT, async {
        let partner = TestCluster::start(Plan::of(1)).await?;
        let (_network, [paris, berlin]) =
            Network::with_sites([1, 1], &remote(&partner.cluster.nodes[0].client)).await?;
        let (outdated, current) = (berlin.push("app", "latest").await?, paris.push("app", "latest").await?);
        let rules =
            format!("rules:{}\n  move: {{ mode: copy, to: old, every: 1s }}", berlin.rule_line("follow", ""));
        berlin.set_policy(0, "replication", &rules).await?;
        berlin.until_status("move", |rule| rule["problem"].to_string().contains("may be outdated")).await?;
        berlin.approve(0, "follow --force").await?;
        until("the tag is pushed", WAIT_LIMIT, async || {
            partner.pulls("app", "latest", &current).await.map(|()| true)
        })
        .await?;
        partner.lacks("app", &outdated.digest.to_string()).await?;
        partner.done()?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_failed_tag_nor_one_404_makes_a_rule_overwrite_what_others_have_pushed() {
    scenario("replication-push-others", LIMIT, async {
        let (partner, link) = (TestCluster::start(Plan::of(1)).await?, FaultProxy::start().await?);
        link.forward_to([partner.cluster.nodes[0].client.clone()]);
        let mut fixture = TestCluster::start(Plan::of(1).config(&remote(&link.address))).await?;
        link.inject(Fault::Status(400), "PUT /v2/app/manifests/rejected", usize::MAX);
        fixture.push("app", "rejected").await?;
        let (image, signature) = (fixture.push("app", "latest").await?, Image::random(&[100]));
        let tag = signature_tag(&image.digest);
        signature.push(&fixture.nodes[0], "app", &tag).await?;
        set_rule(&fixture, "").await?;
        next_pass(&fixture).await?;
        partner.pulls("app", "latest", &image).await?;

        let countersigned = Image::of([&signature.blobs[..], &Image::random(&[100]).blobs[1..]].concat());
        countersigned.push(&partner.nodes[0], "app", &tag).await?;
        let newer = partner.push("app", "latest").await?;
        fixture.cluster.nodes[0].kill();
        link.inject(Fault::Status(404), &format!("GET /v2/app/manifests/{tag}"), 1);
        fixture.cluster.start_all().await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 2 && rule["waiting"] == 0).await?;
        partner.pulls("app", "latest", &newer).await?;
        partner.pulls("app", &tag, &countersigned).await?;

        // This site may be a former primary, whose last push is older than the remote's image.
        let own = fixture.push("app", "latest").await?;
        let is_tried = async || Ok(link.take_requests().iter().any(|line| line.contains(&own.digest.hex())));
        until("the image is pushed", WAIT_LIMIT, is_tried).await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failed"] == 2 && rule["waiting"] == 0).await?;
        partner.pulls("app", "latest", &newer).await?;
        fixture.expect_exit(0, "replication approve move app:latest").await?;
        until("the approved tag is pushed", WAIT_LIMIT, async || {
            partner.pulls("app", "latest", &own).await.map(|()| true)
        })
        .await?;
        partner.done()?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_not_pushed_back_over_its_source() {
    scenario("replication-push-back", LIMIT, async {
        let partner = TestCluster::start(Plan::of(1)).await?;
        let fixture =
            TestCluster::start(Plan::of(1).config(&remote(&partner.cluster.nodes[0].client))).await?;
        let (old, fetch) = (
            partner.push("base", "latest").await?,
            "fetch: { mode: copy, from: old, repos: [base], every: 1h }",
        );
        fixture.set_policy(0, "replication", &format!("rules:\n  {fetch}")).await?;
        until("the tag is copied", WAIT_LIMIT, async || {
            fixture.pulls("base", "latest", &old).await.map(|()| true)
        })
        .await?;
        let own = fixture.push("base", "patched").await?;
        let rules = |paused| {
            format!(
                "rules:\n  move: {{ mode: copy, to: old, paused: {paused} }}\n  {}",
                fetch.replace("every: 1h", "paused: true")
            )
        };
        fixture.set_policy(0, "replication", &rules(true)).await?;
        let new = partner.push("base", "latest").await?;
        fixture.set_policy(0, "replication", &rules(false)).await?;
        next_pass(&fixture).await?;
        partner.pulls("base", "latest", &new).await?;
        partner.pulls("base", "patched", &own).await?;

        // A rollback is no copy.
        own.push(&fixture.nodes[0], "base", "latest").await?;
        fixture.expect_exit(0, "replication approve move base:latest").await?;
        until("the approved tag is pushed", WAIT_LIMIT, async || {
            partner.pulls("base", "latest", &own).await.map(|()| true)
        })
        .await?;
        old.push(&fixture.nodes[0], "base", "latest").await?;
        next_pass(&fixture).await?;
        partner.pulls("base", "latest", &old).await?;
        partner.done()?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_remote_has_expired_is_reported_and_pushed_again_only_on_request() {
    scenario("replication-push-expired", LIMIT, async {
        let partner = TestCluster::start(Plan::of(1)).await?;
        let mut fixture =
            TestCluster::start(Plan::of(1).config(&remote(&partner.cluster.nodes[0].client))).await?;
        let (first, second) = (fixture.push("app", "v1").await?, fixture.push("app", "v2").await?);
        let unselected = fixture.push("app", "beta").await?;
        set_rule(&fixture, "tags: ['v*']").await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"].is_string()).await?;
        for image in [&first, &second] {
            partner.expect_exit(0, &format!("delete app@{}", image.digest)).await?;
        }

        fixture.cluster.nodes[0].kill();
        fixture.cluster.start_all().await?;
        let attachment = referrer(&first)?;
        attachment.push(&fixture.nodes[0], "app", &attachment.digest.to_string()).await?;
        set_rule(&fixture, "").await?;
        let rule = fixture.until_idle().await?;
        ensure!(rule["failed"] == 0 && rule["warnings"].to_string().contains("app:v1, app:v2"), "{rule}");
        partner.pulls("app", "beta", &unselected).await?;
        partner.lacks("app", &first.digest.to_string()).await?;

        fixture.expect_exit(0, "replication approve move app:v2").await?;
        until("the approved tag is pushed", WAIT_LIMIT, async || {
            partner.pulls("app", "v2", &second).await.map(|()| true)
        })
        .await?;
        partner.lacks("app", "v1").await?;
        ensure!(next_pass(&fixture).await?["warnings"] == serde_json::json!([]));
        partner.pulls("app", "v1", &first).await?;
        partner.pulls("app", &attachment.digest.to_string(), &attachment).await?;
        partner.done()?;
        fixture.done()
    })
    .await;
}
