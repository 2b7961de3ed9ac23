//! `trow access`, and what older commands do under its rules.

use anyhow::{Result, ensure};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::lagging_follower::INDEX;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use reqwest::Method;

use super::{PASSWORD, admin, ask, file, logged_in, set, with_users};
use crate::pull_through::fixture::index;

const RULES: &str = "version: 1
rules:
  - { who: [alice], can: [push, delete], repos: [shop/**] }
  - { who: [alice], cluster: [view] }
  - { who: [bob], cluster: [admin] }
immutable:
  - { repos: [shop/**], tags: [v*] }
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn immutable_tags_hold_against_races_and_older_commands_and_a_bad_document_changes_nothing() {
    scenario("access-commands", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let fixture = TestCluster::start(with_users(3, dir.path(), "")?).await?;
    fixture.expect_output(0, "access get", "{ who: [users], can: [push]").await?;
    // It has moved before it became immutable.
    let alice = logged_in(&fixture.nodes[0], "alice", PASSWORD);
    let (old, new) = (Image::random(&[100]), Image::random(&[100]));
    old.push(&alice, "shop/app", "v1").await?;
    let exported = dir.path().join("exported").display().to_string();
    fixture.expect_exit(0, &format!("export shop/app:v1 --to {exported}")).await?;
    new.push(&alice, "shop/app", "v1").await?;
    set(&fixture, RULES).await?;

    races(&fixture).await?;
    older_commands(&fixture, &exported, &new).await?;
    questions(&fixture).await?;
    bad_documents(&fixture).await?;
    fixture.done()
}

async fn races(fixture: &TestCluster) -> Result<()> {
    let clients: Vec<_> = fixture.nodes.iter().map(|node| logged_in(node, "alice", PASSWORD)).collect();
    let images: Vec<Image> = clients.iter().map(|_| Image::random(&[100])).collect();
    for image in &images {
        ensure!(image.push(&clients[0], "shop/race", "latest").await?.status == 201);
    }
    for round in 0..20 {
        let tag = format!("v{round}");
        let puts = clients
            .iter()
            .zip(&images)
            .map(|(client, image)| client.put_manifest("shop/race", &tag, MANIFEST, image.manifest.clone()));
        let answers = futures::future::try_join_all(puts).await?;
        let winners: Vec<_> =
            images.iter().zip(&answers).filter(|(_, response)| response.status == 201).collect();
        let [(winner, _)] = winners[..] else { anyhow::bail!("{} of three pushes set {tag}", winners.len()) };
        let stays = format!("shop/race:{tag} is immutable and points to {}", winner.digest);
        ensure!(
            answers.iter().all(|it| it.status == 201 || it.status == 403 && it.to_string().contains(&stays))
        );
        ensure!(clients[round % 3].manifest("shop/race", &tag).await?.body == winner.manifest);
    }
    Ok(())
}

async fn older_commands(fixture: &TestCluster, exported: &str, image: &Image) -> Result<()> {
    let (alice, bob) =
        (file(fixture, "alice", "alice:wonderland\n")?, file(fixture, "bob", "bob:wonderland\r\n")?);
    let client = logged_in(&fixture.nodes[1], "alice", PASSWORD);
    for reference in ["v1".to_owned(), image.digest.to_string()] {
        let response = ask(&client, Method::DELETE, &format!("/v2/shop/app/manifests/{reference}")).await?;
        ensure!(response.status == 403, "DELETE {reference}: {response}");
    }
    // Nor is a tag served as another type, which a manifest without `mediaType` could be pushed as.
    let mut untyped: serde_json::Value = serde_json::from_slice(&image.manifest)?;
    untyped.as_object_mut().map(|fields| fields.remove("mediaType"));
    let (untyped, docker) =
        (bytes::Bytes::from(untyped.to_string()), "application/vnd.docker.distribution.manifest.v2+json");
    ensure!(client.put_manifest("shop/app", "v7", MANIFEST, untyped.clone()).await?.status == 201);
    let response = client.put_manifest("shop/app", "other", docker, untyped).await?;
    ensure!(response.status == 403, "as another type: {response}");
    // An index is nothing without its parts.
    let part = Image::random(&[100]);
    part.push(&client, "shop/multi", &part.digest.to_string()).await?;
    client.put_manifest("shop/multi", "v1", INDEX, index(&[(&part, "amd64")])).await?;
    let response = ask(&client, Method::DELETE, &format!("/v2/shop/multi/manifests/{}", part.digest)).await?;
    ensure!(response.status == 405, "DELETE of a part: {response}");
    fixture
        .expect_output(1, &format!("delete shop/multi@{}", part.digest), "shop/multi:v1 is immutable")
        .await?;

    fixture.expect_output(1, "tag restore shop/app:v1", "is immutable").await?;
    fixture.expect_output(1, &format!("import {exported}"), "shop/app:v1 is immutable").await?;
    for words in [
        "shop/app:v1",
        "shop/app",
        &format!("shop/app@{}", image.digest),
        "shop/app:v1 --purge --with-shared",
    ] {
        fixture.expect_output(1, &format!("delete {words}"), "is immutable").await?;
    }
    fixture.expect_exit(0, &format!("tag history shop/app:v1 --token-file {alice}")).await?;
    for words in ["delete shop/app:v1 --force", "undelete shop/app", "robot list", "access log-out"] {
        fixture
            .expect_output(1, &format!("{words} --token-file {alice}"), "permission denied for alice")
            .await?;
    }
    fixture
        .expect_output(1, &format!("tag restore shop/app:v1 --token-file {alice}"), "is immutable")
        .await?;
    let bytes = format!("/-/trow/v1/blobs/{}/bytes", image.blobs[0].0);
    ensure!(ask(&client, Method::GET, &bytes).await?.status == 403, "view gives content");
    ensure!(client.manifest("shop/app", "v1").await?.body == image.manifest, "the tag has moved");

    // An administrator deletes it, under that name; undelete does not take the tag from what was pushed since.
    fixture.expect_exit(0, &format!("delete shop/app@{} --force --token-file {bob}", image.digest)).await?;
    ensure!(fixture.json("tag history shop/app:v1").await?[0]["ended_by"] == "bob");
    let later = Image::random(&[100]);
    ensure!(later.push(&client, "shop/app", "v1").await?.status == 201);
    fixture.expect_exit(0, "undelete shop/app").await?;
    ensure!(client.manifest("shop/app", "v1").await?.body == later.manifest, "undelete has moved the tag");
    ensure!(ask(&admin(fixture, 2)?, Method::DELETE, "/v2/shop/app/manifests/v1").await?.status == 202);
    Ok(())
}

async fn questions(fixture: &TestCluster) -> Result<()> {
    fixture.expect_output(0, "access test alice push shop/app", "by rules[0], line 3").await?;
    fixture.expect_output(1, "access test alice pull other", "denied").await?;
    fixture.expect_output(1, "access test anyone pull shop/app", "denied").await?;
    fixture.expect_output(0, "access explain alcie shop/app", "user \"alcie\" not found").await?;
    fixture.expect_output(0, "access explain alice shop/app", "immutable tags: v*").await?;
    let who = fixture.json("access who shop/app").await?;
    let names: Vec<_> = who["holders"].as_array().into_iter().flatten().map(|it| &it["who"]).collect();
    ensure!(names == ["alice", "bob", "admin"], "{who}");
    let other = file(
        fixture,
        "other.yaml",
        &RULES.replace("shop/**] }\n  - { who: [alice]", "lab/**] }\n  - { who: [alice]"),
    )?;
    fixture
        .expect_output(
            0,
            &format!("access diff {other}"),
            "+  - { who: [alice], can: [push, delete], repos: [lab/**] }",
        )
        .await?;
    fixture
        .expect_exit(0, &format!("access test --file {other} alice delete lab/x --server http://127.0.0.1:1"))
        .await
        .map(drop)
}

async fn bad_documents(fixture: &TestCluster) -> Result<()> {
    let (before, bob) = (fixture.json("access get").await?, file(fixture, "bob", "bob:wonderland")?);
    let locks_out = RULES.replace("[bob]", "[bbo]");
    for (document, flags, said) in [
        (
            RULES.replace("immutable:", "imutable:"),
            String::new(),
            "line 6, column 1: imutable: unknown field",
        ),
        (
            format!("{RULES}groups:\n  dev: []\n"),
            String::new(),
            "line 9, column 3: groups.dev: has no members",
        ),
        (format!("{RULES}# more\n"), " --revision 1".to_owned(), "it has changed to revision"),
        (locks_out.clone(), String::new(), "would be locked out"),
        (locks_out.clone(), format!(" --force --token-file {bob}"), "would be locked out"),
    ] {
        fixture
            .expect_output(1, &format!("access set {}{flags}", file(fixture, "bad.yaml", &document)?), said)
            .await?;
    }
    ensure!(fixture.json("access get").await? == before, "a refused document is in force");
    fixture
        .expect_output(
            0,
            &format!("access set {} --force", file(fixture, "bad.yaml", &locks_out)?),
            "user \"bbo\" not found",
        )
        .await?;
    fixture.expect_output(1, &format!("cluster status --token-file {bob}"), "permission denied for bob").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_names_the_node_that_it_did_not_reach() {
    scenario("access-missed-node", LIMIT, async {
        let dir = tempfile::tempdir()?;
        let mut fixture = TestCluster::start(with_users(3, dir.path(), "")?).await?;
        let rules = dir.path().join("rules.yaml");
        std::fs::write(&rules, RULES)?;
        ensure!(!fixture.expect_exit(0, "robot create ci --expires 1d").await?.contains("did not confirm"));
        fixture.cluster.nodes[2].kill();
        let set = format!("access set {}", rules.display());
        for command in ["robot rotate ci --overlap 0s", "robot delete ci", "access log-out", &set] {
            fixture.expect_output(5, command, "n3 did not confirm").await?;
        }
        ensure!(fixture.json("robot list").await?["robots"] == serde_json::json!([]), "it is not in force");
        fixture.expect_output(0, "robot create other --expires 1d", "n3 did not confirm").await?;
        fixture.done()
    })
    .await;
}
