//! Indirect access to a repository's content or names.

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use chaos_tests::upstream::{Guard, Upstream};
use reqwest::Method;
use serde_json::Value;

use super::{PASSWORD, admin, ask, get, logged_in, set, with_token};
use crate::pull_through::fixture::KEEPS;
use crate::pull_through::private::with_a_login;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mounts_lists_and_the_cache_give_nothing_that_no_rule_gives() {
    scenario("access-ways-around", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let (dir, hub, open) = (tempfile::tempdir()?, Upstream::start().await?, Upstream::start().await?);
    hub.guard(Some(Guard::Basic { user: "robot".to_owned(), password: "secret".to_owned() }));
    let config = format!("{KEEPS}{}", with_a_login(dir.path(), &open, &hub)?);
    let fixture = TestCluster::start(chaos_tests::cluster::Plan::of(3).config(&config)).await?;
    let rules = "[{ who: [alice], can: [push], repos: [a/**, c/*1, e], except: [a/secret/**] }, \
                  { who: [alice], can: [pull], repos: [f/docker.io/**, f/open.example/own/*] }, { who: [anyone], can: [pull], repos: [f/open.example/pub/*] }]";
    set(&fixture, &format!("version: 1\nrules: {rules}")).await?;
    let (admin, alice) = (admin(&fixture, 0)?, logged_in(&fixture.nodes[1], "alice", PASSWORD));
    let (secret, mine) = (Image::random(&[300_000]), Image::random(&[100]));
    for repo in ["a/secret/x", "b", "c/2", "e2"] {
        ensure!(secret.push(&admin, repo, "v1").await?.status == 201);
    }
    for repo in ["a/app", "a/web", "c/1", "c/21", "e"] {
        ensure!(mine.push(&alice, repo, "v1").await?.status == 201);
    }

    // What is there and what is not are refused in the same words.
    let layer = secret.blobs[1].0;
    for path in
        ["manifests/v1", "tags/list", &format!("blobs/{layer}"), &format!("referrers/{}", secret.digest)]
    {
        for (client, status) in [(&alice, 403), (&fixture.nodes[2], 401)] {
            let said = async |repo| {
                anyhow::Ok(
                    ask(client, Method::GET, &format!("/v2/{repo}/{path}"))
                        .await?
                        .to_string()
                        .replace(repo, ""),
                )
            };
            let there = said("a/secret/x").await?;
            ensure!(
                there.starts_with(&status.to_string()) && there == said("a/secret/y").await?,
                "{path}: {there}"
            );
        }
    }
    let (mut next, mut listed) = (Some("/v2/_catalog?n=2".to_owned()), Vec::new());
    while let Some(path) = next.filter(|_| listed.len() < 10) {
        let page = ask(&alice, Method::GET, &path).await?;
        listed.extend(
            serde_json::from_slice::<Value>(&page.body)?["repositories"]
                .as_array()
                .cloned()
                .unwrap_or_default(),
        );
        next = page.header("link").and_then(|link| Some(link.split(['<', '>']).nth(1)?.to_owned()));
        ensure!(next.as_ref().is_none_or(|next| !next.contains("secret")), "{next:?}");
    }
    ensure!(listed == ["a/app", "a/web", "c/1", "c/21", "e"], "{listed:?}");
    let narrow = with_token(&alice, "repository:a/app:pull", &fixture.nodes[0]).await?;
    ensure!(get(&narrow, "/v2/_catalog").await? == 401, "a token for less gets a shorter list");

    for query in
        [format!("mount={layer}&from=a/secret/x"), format!("mount={layer}&from=b"), format!("mount={layer}")]
    {
        ensure!(
            ask(&alice, Method::POST, &format!("/v2/a/app/blobs/uploads/?{query}")).await?.status == 202,
            "{query}"
        );
    }
    ensure!(alice.put_manifest("a/app", "stolen", MANIFEST, secret.manifest.clone()).await?.status == 404);
    ensure!(get(&alice, &format!("/v2/a/app/blobs/{layer}")).await? == 404);
    ensure!(
        ask(&alice, Method::POST, &format!("/v2/a/new/blobs/uploads/?mount={}", mine.blobs[1].0))
            .await?
            .status
            == 201
    );

    // Docker asks a mirror without credentials, and must not be sent to log in where anyone may pull.
    for (path, status) in
        [("/f/open.example/v2/", 200), ("/v2/?ns=open.example", 200), ("/v2/?ns=docker.io", 401)]
    {
        ensure!(get(&fixture.nodes[0], path).await? == status, "{path}");
    }
    // She has a repository at a registry that is fetched from with credentials, and lists the layer there.
    hub.add_manifest("alice/x", Some("v1"), secret.manifest.clone());
    ensure!(get(&alice, "/v2/f/docker.io/alice/x/manifests/v1").await? == 200);
    for node in &fixture.nodes {
        let alice = logged_in(node, "alice", PASSWORD);
        let stolen = ask(&alice, Method::GET, &format!("/v2/f/docker.io/alice/x/blobs/{layer}")).await?;
        ensure!(stolen.status == 404, "through the cache of {}: {}", node.node, stolen.status);
        let mount = format!("/v2/a/app/blobs/uploads/?mount={layer}&from=f/docker.io/alice/x");
        ensure!(ask(&alice, Method::POST, &mount).await?.status == 202);
    }
    // A repository that does have it is served, from the cache once it was fetched.
    hub.add("acme/same", "v1", &secret);
    ensure!(get(&alice, "/v2/f/docker.io/acme/same/manifests/v1").await? == 200);
    for node in &fixture.nodes {
        let pulled = logged_in(node, "alice", PASSWORD).pull_blob("f/docker.io/acme/same", &layer).await?;
        ensure!(pulled.digest == layer, "{pulled:?}");
    }
    // The same within a registry that needs no credentials, and that only the document guards.
    let inner = Image::random(&[300_000]);
    let layer = inner.blobs[1].0;
    open.add("secret/app", "v1", &inner);
    open.add("own/same", "v1", &inner);
    open.add_manifest("pub/lists", Some("v1"), inner.manifest.clone());
    let pull = async |client: &Client, repo: &str| {
        ensure!(get(client, &format!("/v2/f/open.example/{repo}/manifests/v1")).await? == 200);
        anyhow::Ok(client.pull_blob(&format!("f/open.example/{repo}"), &layer).await?.status)
    };
    ensure!(pull(&admin, "secret/app").await? == 200);
    for node in &fixture.nodes {
        ensure!(pull(node, "pub/lists").await? == 404, "through the cache of {}", node.node);
        ensure!(pull(&logged_in(node, "alice", PASSWORD), "own/same").await? == 200);
    }
    let fetched = open.asked("GET", &format!("/v2/own/same/blobs/{layer}"));
    ensure!(fetched == 1, "the layer was fetched {fetched} times for a repository that has it");
    fixture.done()
}
