//! `minimumReleaseAge` in pulls and admission, and `trow cooldown`.

use std::future::IntoFuture as _;

use anyhow::{Result, ensure};
use axum::extract::Path;
use axum::routing::get;
use chaos_tests::report::scenario;
use chaos_tests::scan::Artifact;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;
use serde_json::json;
use trow_raft_types::Digest;

use super::fixture::Registry;

pub const REPO: &str = "docker.io/acme/app";

fn policy(minimum: &str) -> String {
    format!(
        "version: 1\ndefault: allow\nminimumReleaseAge: {minimum}\nmutate: {{tagToDigest: true}}\n\
         namespaces: [{{match: [dev], minimumReleaseAge: 0s}}, {{match: [bank], minimumReleaseAge: 21d}}]\n"
    )
}

pub fn release(name: &str) -> Result<Artifact> {
    Artifact::image(&[("release", name.as_bytes())])
}

/// Starts a stand-in for Docker Hub's API, which says that every tag has pointed to `digest` since 2020.
async fn hub_api(digest: Digest) -> Result<String> {
    let tag = async move |Path((_, _, _)): Path<(String, String, String)>| {
        axum::Json(json!({ "digest": digest, "tag_last_pushed": "2020-01-01T00:00:00.123456Z" }))
    };
    let router =
        axum::Router::new().route("/v2/namespaces/{namespace}/repositories/{name}/tags/{tag}", get(tag));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let setting = format!("hub_api = 'http://{}'\n", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(setting)
}

/// Checks that all running nodes serve `image` for the tag, and whether they warn of a cooldown.
pub async fn serves(registry: &Registry, reference: &str, image: &Artifact, is_held: bool) -> Result<()> {
    for node in registry.running() {
        let response = registry.fixture.nodes[node].manifest(&format!("f/{REPO}"), reference).await?;
        ensure!(response.header("docker-content-digest") == Some(&image.digest.to_string()), "{response:?}");
        let warning = response.header("warning").unwrap_or_default();
        ensure!(warning.starts_with("299 - \"cooldown: sha256:") == is_held, "{response:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_release_waits_for_its_cooldown_or_an_approval_and_a_withdrawn_one_is_skipped() {
    scenario("cooldown", LIMIT, async {
        let (hub, old) = (Upstream::start().await?, release("old")?);
        let config = format!("{}tag_ttl = '1s'\n{}", hub.settings("docker.io"), hub_api(old.digest).await?);
        let mut registry = Registry::start(3, &config).await?;
        registry.set_policy(&policy("3d")).await?;
        old.publish(&hub, "acme/app", "1")?;
        registry.expect("bank", &format!("{REPO}:1@{}", old.digest), None).await?;
        serves(&registry, "1", &old, false).await?;
        approvals(&registry, &hub).await?;
        withdrawal_after_advancing(&registry, &hub).await?;
        registry.set_policy(&policy("3d")).await?;
        withdrawal(&mut registry, &hub, &old).await?;
        registry.fixture.done()
    })
    .await;
}

async fn approvals(registry: &Registry, hub: &Upstream) -> Result<()> {
    let (fixture, new) = (&registry.fixture, release("new")?);
    let (by_tag, by_digest) = (format!("{REPO}:2"), format!("{REPO}@{}", new.digest));
    // Docker Hub's date is for another digest.
    new.publish(hub, "acme/app", "2")?;
    for node in &fixture.nodes {
        let response = node.manifest(&format!("f/{REPO}"), "2").await?;
        ensure!(response.status == 403 && response.code().as_deref() == Some("DENIED"), "{response:?}");
    }
    serves(registry, &new.digest.to_string(), &new, false).await?;
    for image in [&by_tag, &by_digest] {
        registry.expect("shop", image, Some(&format!("trow cooldown approve {by_digest}"))).await?;
        registry.expect("dev", image, None).await?;
    }
    fixture
        .expect_output(0, "audit --type admission.denied --output json", r#""denial":"in_cooldown""#)
        .await?;
    let listed = fixture.json("cooldown list").await?;
    ensure!(
        listed["images"][0]["tag"] == "2" && listed["images"][0]["digest"] == json!(new.digest),
        "{listed}"
    );
    registry.until_metric("trow_cooldown_digests").await?;

    fixture.expect_output(1, &format!("cooldown approve {by_tag} --reason fix"), "has no digest").await?;
    fixture.expect_exit(0, &format!("cooldown approve {by_digest} --reason SEC-7")).await?;
    serves(registry, "2", &new, false).await?;
    registry.expect("bank", &by_tag, None).await?;
    fixture.expect_output(0, "cooldown list", "SEC-7").await?;
    fixture.expect_output(0, "audit --type cooldown.changed --output json", "SEC-7").await?;
    fixture.expect_exit(0, &format!("cooldown revoke {by_digest}")).await?;
    registry.expect("shop", &by_tag, Some("minimumReleaseAge \"3d\"")).await?;
    registry.expect("bank", &by_tag, Some("lookup of its date on Docker Hub failed")).await?;
    registry.set_policy(&policy("5d")).await?;
    registry.expect("shop", &by_tag, Some("minimumReleaseAge \"5d\"")).await?;
    ensure!(registry.set_policy(&policy("4d")).await?.contains("is denied in pulls"));
    fixture
        .expect_output(
            1,
            &format!("cooldown approve trow.test/f/{by_digest} --reason fix"),
            "upstream's name",
        )
        .await?;
    fixture.expect_output(1, &format!("cooldown revoke {by_digest}"), "is not approved").await?;

    // Pushed and imported images have no cooldown.
    new.push(&fixture.nodes[0], "own", "1").await?;
    registry.expect("bank", &format!("{}/own:1", fixture.cluster.nodes[0].client), None).await?;
    let dir = tempfile::tempdir()?;
    new.write_layout(dir.path(), "docker.io/acme/imported:1")?;
    fixture.expect_exit(0, &format!("import {} --upstream", dir.path().display())).await?;
    registry.expect("bank", "acme/imported:1", None).await
}

/// Only a namespace has a minimum, so pulls are not held back.
async fn withdrawal_after_advancing(registry: &Registry, hub: &Upstream) -> Result<()> {
    let policy = |minimum| {
        format!("version: 1\ndefault: allow\nnamespaces: [{{match: [bank], minimumReleaseAge: {minimum}}}]")
    };
    let (early, by_tag) = (release("early")?, format!("{REPO}:3"));
    let is_admitted = async |image: &str| registry.expect("bank", image, None).await.is_ok();
    let removed = Some("the upstream removed");
    registry.set_policy(&policy("3d")).await?;
    early.publish(hub, "acme/app", "3")?;
    serves(registry, "3", &early, false).await?;
    hub.remove_tag("acme/app", "3");
    until("the removal is seen", WAIT_LIMIT, async || {
        Ok(registry.expect("bank", &by_tag, removed).await.is_ok())
    })
    .await?;
    registry.set_policy(&policy("1s")).await?;
    // The upstream still has the manifest, which confirms nothing.
    let pinned = format!("{by_tag}@{}", early.digest);
    registry.expect("bank", &format!("{REPO}@{}", early.digest), removed).await?;
    registry.expect("bank", &pinned, removed).await?;
    registry.expect("shop", &by_tag, None).await?;
    serves(registry, "3", &early, false).await?;
    early.publish(hub, "acme/app", "3")?;
    until("the tag confirms it", WAIT_LIMIT, async || Ok(is_admitted(&pinned).await)).await.map(drop)
}

async fn withdrawal(registry: &mut Registry, hub: &Upstream, old: &Artifact) -> Result<()> {
    let (bad, fixed) = (release("bad")?, release("fixed")?);
    bad.publish(hub, "acme/app", "1")?;
    until("the tag is held back", WAIT_LIMIT, async || Ok(serves(registry, "1", old, true).await.is_ok()))
        .await?;
    registry.fixture.expect_output(0, "cooldown list", &format!("{:.19}, ", old.digest.to_string())).await?;
    ensure!(registry.warnings("shop", &format!("{REPO}:1")).await?.contains("because the Pod has no digest"));
    ensure!(registry.pinned("shop", &format!("{REPO}:1")).await?.ends_with(&old.digest.to_string()));
    ensure!(registry.pinned("dev", &format!("{REPO}:1")).await?.ends_with(&bad.digest.to_string()));
    registry
        .fixture
        .expect_output(0, &format!("policy explain {REPO}:1"), &format!("held back  {}", bad.digest))
        .await?;
    registry.expect("shop", &format!("{REPO}:1@{}", bad.digest), Some("minimumReleaseAge")).await?;

    old.publish(hub, "acme/app", "1")?;
    registry.set_policy(&policy("2s")).await?;
    let withdrawn = format!("{REPO}:1@{}", bad.digest);
    let has_ended = async || {
        let explained = registry
            .fixture
            .cluster
            .admin
            .run(
                &registry.fixture.cluster.nodes[0].client,
                &["policy", "explain", &withdrawn, "--output", "json"],
            )
            .await?
            .1;
        Ok(serde_json::from_str::<serde_json::Value>(&explained)?["decisions"][0]["age_ms"].as_u64()
            > Some(2000))
    };
    until("the withdrawn release's cooldown ends", WAIT_LIMIT, has_ended).await?;
    registry.expect("shop", &withdrawn, Some("the upstream removed")).await?;
    registry.fixture.cluster.nodes[2].kill();
    serves(registry, "1", old, false).await?;
    registry.fixture.cluster.nodes.iter_mut().for_each(|node| node.kill());
    registry.fixture.cluster.start_all().await?;
    serves(registry, "1", old, false).await?;

    fixed.publish(hub, "acme/app", "1")?;
    until("the tag advances", WAIT_LIMIT, async || Ok(serves(registry, "1", &fixed, false).await.is_ok()))
        .await?;
    registry.expect("shop", &format!("{REPO}:1"), None).await?;
    registry.expect("bank", &format!("{REPO}:1"), Some("minimumReleaseAge \"21d\"")).await?;
    let pinned = registry.pinned("bank", &format!("{REPO}:1")).await?;
    ensure!(pinned.ends_with(&old.digest.to_string()), "{pinned}");
    registry.expect("bank", &pinned, None).await
}
