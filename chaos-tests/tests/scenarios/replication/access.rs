//! The images of a remote have the permissions of the local repository.

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Effect, Guard, Rule, Upstream};
use reqwest::Method;
use serde_json::Value;

use super::rules::{ROBOT, add, remote_with_login, with_mock};
use crate::pull_through::private::WONDERLAND;

const ACCESS: &str = "rules:
  - {who: [alice], can: [pull], repos: ['private/**']}
  - {who: [anyone], can: [push], repos: ['public/**']}";
const ALICE: &str = "Basic YWxpY2U6d29uZGVybGFuZA==";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_image_is_served_only_to_those_who_may_pull_its_repository() {
    scenario("replication-access", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let (dir, old) = (tempfile::tempdir()?, Upstream::start().await?);
    let secret = add(&old, "private/app", "1");
    // A manifest in a public repository names the private blobs.
    old.add_manifest("public/app", Some("claim"), secret.manifest.clone());
    old.guard(Some(Guard::Basic { user: ROBOT.0.to_owned(), password: ROBOT.1.to_owned() }));
    let users = dir.path().join("users");
    std::fs::write(&users, WONDERLAND)?;
    let remote = remote_with_login(&old.address, dir.path(), ROBOT)?;
    let settings = format!("auth.htpasswd = {users:?}\n{remote}{}", old.settings("registry.test"));
    let fixture = TestCluster::start(Plan::of(3).config(&settings)).await?;

    let rejected = fixture.set_policy(1, "replication", "rules: {move: {mode: migrate, from: old}}").await?;
    ensure!(rejected.contains("trow access set") && old.requests().is_empty(), "{rejected}");
    fixture.set_policy(0, "access", ACCESS).await?;
    let warned = fixture
        .set_policy(0, "replication", "rules: {move: {mode: migrate, from: old, paused: true}}")
        .await?;
    ensure!(warned.contains("lets anyone pull"), "{warned}");
    check(&fixture.nodes[1], &secret).await?;
    fixture.set_rule("mode: migrate").await?;
    fixture.until_idle().await?;
    fixture.pass().await?;
    check(&fixture.nodes[2], &secret).await?;

    let alice = fixture.nodes[0].clone().authorized(ALICE);
    for (method, path) in [
        (Method::GET, ""),
        (Method::GET, "/status"),
        (Method::POST, "/rules/move/verify"),
        (Method::POST, "/rules/move/finish"),
    ] {
        let response =
            alice.send(path, alice.request(method, &format!("/-/trow/v1/replication{path}"))).await?;
        ensure!(
            response.status == 401 && response.to_string().contains("denied for alice"),
            "{path}: {response}"
        );
    }
    fixture.done()
}

async fn check(anonymous: &Client, secret: &Image) -> Result<()> {
    let (alice, Image { digest, blobs, .. }) = (anonymous.clone().authorized(ALICE), secret);
    let layer = blobs[1].0;
    let paths = ["manifests/1".to_owned(), format!("manifests/{digest}"), format!("blobs/{layer}")];
    for path in paths.into_iter().chain(["tags/list".to_owned(), format!("referrers/{digest}")]) {
        for method in [Method::GET, Method::HEAD] {
            for (client, status) in [(&alice, 200), (anonymous, 401)] {
                let response = client
                    .send(&path, client.request(method.clone(), &format!("/v2/private/app/{path}")))
                    .await?;
                ensure!(response.status == status, "{method} {path}: {response}, not {status}");
            }
        }
    }
    let mount = format!("/v2/public/app/blobs/uploads/?mount={layer}&from=private/app");
    ensure!(anonymous.send("mount", anonymous.request(Method::POST, &mount)).await?.status != 201);
    ensure!(!anonymous.put_manifest("public/app", "stolen", MANIFEST, secret.manifest.clone()).await?.ok());
    ensure!(anonymous.pull_blob("public/app", &layer).await?.status == 404);
    ensure!(
        !alice.manifest("f/registry.test/private/app", "1").await?.ok(),
        "the cache used the remote's login"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_login_does_not_make_images_look_absent() {
    scenario("replication-wrong-password", LIMIT, async {
        let (dir, old) = (tempfile::tempdir()?, Upstream::start().await?);
        add(&old, "public/app", "v1");
        old.guard(Some(Guard::Basic { user: ROBOT.0.to_owned(), password: "changed".to_owned() }));
        let fixture = TestCluster::start(Plan::of(1).config(&remote_with_login(&old.address, dir.path(), ROBOT)?)).await?;
        let access = "rules: [{who: [anyone], can: [push], repos: ['**']}]\nimmutable: [{repos: ['**'], tags: ['v*']}]";
        fixture.set_policy(0, "access", access).await?;
        let is_unavailable = async || {
            let pull = fixture.nodes[0].manifest("public/app", "v1").await?;
            let push = Image::random(&[100]).push(&fixture.nodes[0], "public/app", "v1").await?;
            ensure!(pull.status == 503 && push.status == 503, "{pull}; {push}");
            Ok(())
        };
        fixture.set_rule("mode: migrate, paused: true").await?;
        is_unavailable().await?;
        fixture.set_rule("mode: migrate").await?;
        let is_stalled = |text: &'static str| move |rule: &Value| rule["problem"].as_str().is_some_and(|why| why.contains(text));
        fixture.until_rule(WAIT_LIMIT, is_stalled("the login was rejected")).await?;

        // The login works, but the account has no permissions.
        for path in ["_catalog", "public/"] {
            old.rule(Rule::new(Effect::Response(403)).path(path));
        }
        old.guard(None);
        fixture.until_rule(WAIT_LIMIT, is_stalled("access to the catalog is denied")).await?;
        is_unavailable().await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_cannot_claim_a_blob_that_was_pushed_only_here() {
    scenario("replication-claimed-blob", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let secret = fixture.push("private/app", "1").await?;
        // The source knows the digests and sizes, but not the content.
        old.add("public/app", "1", &secret);
        old.rule(Rule::new(Effect::CorruptFrom(0)).path("/blobs/"));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        fixture.lacks("public/app", "1").await?;
        ensure!(fixture.nodes[0].pull_blob("public/app", &secret.blobs[1].0).await?.status == 404);
        fixture.pulls("private/app", "1", &secret).await?;

        old.clear_rules();
        fixture.expect_exit(0, "replication finish move").await?;
        fixture.pulls("public/app", "1", &secret).await?;
        fixture.done()
    })
    .await;
}
