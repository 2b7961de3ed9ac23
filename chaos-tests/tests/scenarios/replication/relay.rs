//! What clients see of images that are not copied yet. A paused rule relays, and copies nothing.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::layout::INDEX;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use chaos_tests::upstream::{Effect, Kind, Rule, Upstream};
use reqwest::Method;
use serde_json::{Value, json};

use super::rules::{add, index, remote, with_mock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_uncopied_images_and_stores_nothing() {
    scenario("replication-relay", LIMIT, async {
        let (old, fixture) = with_mock(3).await?;
        let image = add(&old, "app", "old");
        fixture.set_rule("mode: migrate, paused: true").await?;
        fixture.push("app", "new").await?;
        fixture.pulls("app", "old", &image).await?;
        let (node, (layer, content)) = (&fixture.nodes[1], image.blobs[1]);
        let part = node.blob_range("app", &layer, 100, 199).await?;
        ensure!(part.status == 206 && part.body == content.bytes().slice(100..200), "{part}");
        let list: Value = serde_json::from_slice(&node.tags("app").await?.body)?;
        ensure!(list["tags"] == json!(["new", "old"]), "{list}");
        ensure!(fixture.files(&image) == 0 && fixture.rule().await?["last_relayed_at"].is_string());

        old.rule(Rule::new(Effect::CorruptFrom(50)));
        ensure!(node.pull_blob("app", &layer).await.is_err(), "a corrupt blob was sent to its end");
        ensure!(node.manifest("app", &image.digest.to_string()).await?.status == 503);
        ensure!(node.manifest("app", "old").await?.status == 503);
        old.clear_rules();

        fixture.expect_output(1, "delete app:old", "is still being migrated").await?;
        fixture.expect_exit(0, "delete app:new --purge").await?;
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        fixture.expect_exit(0, &format!("delete app@{}", image.digest)).await?;
        fixture.lacks("app", "old").await?;
        fixture.lacks("app", &image.digest.to_string()).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_can_use_uncopied_parts_and_respect_uncopied_tags() {
    scenario("replication-pushes", LIMIT, async {
        let (old, fixture) = with_mock(3).await?;
        let [child, base, taken, _] = ["child", "base", "taken", "replaced"].map(|tag| add(&old, "app", tag));
        old.rule(Rule::new(Effect::Response(403)).kind(Kind::Tags));
        fixture.set_rule("mode: migrate").await?;
        let node = &fixture.nodes[2];

        let response = node.put_manifest("app", "multi", INDEX, index(&[&child])).await?;
        ensure!(response.status == 201, "an index of an uncopied image: {response}");
        let derived = Image::of(base.blobs.iter().rev().copied().collect());
        let response = node.put_manifest("app", "derived", MANIFEST, derived.manifest.clone()).await?;
        ensure!(response.status == 201, "an image with uncopied blobs: {response}");
        let response = node.put_manifest("app", "absent", MANIFEST, Image::random(&[10]).manifest).await?;
        ensure!(
            response.code().as_deref() == Some("MANIFEST_BLOB_UNKNOWN"),
            "an image with blobs that nobody has: {response}"
        );
        let request = node.request(Method::PUT, "/v2/app/manifests/taken").header("content-type", MANIFEST);
        let response =
            node.send("create", request.header("if-none-match", "*").body(derived.manifest.clone())).await?;
        ensure!(response.status == 412, "creating an uncopied tag: {response}");
        let replacement = fixture.push("app", "replaced").await?;

        old.clear_rules();
        fixture.expect_exit(0, "replication finish move").await?;
        drop(old);
        for (tag, image) in
            [("child", &child), ("derived", &derived), ("taken", &taken), ("replaced", &replacement)]
        {
            fixture.pulls("app", tag, image).await?;
        }
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admission_finds_uncopied_images() {
    scenario("replication-admission", LIMIT, async {
        let old = Upstream::start().await?;
        let settings = format!("server.hostnames = ['registry.test']\n{}", remote(&old.address));
        let fixture = TestCluster::start(Plan::of(1).config(&settings)).await?;
        add(&old, "app", "1");
        fixture.set_rule("mode: migrate, paused: true").await?;
        fixture.set_policy(0, "policy", "allow: [{image: 'registry.test/**', require: [exists]}]").await?;
        fixture.expect_exit(0, "policy test registry.test/app:1").await?;
        ensure!(fixture.expect_exit(0, "policy test registry.test/app:2").await.is_err());
        fixture
            .set_policy(0, "policy", "allow: [{image: 'registry.test/**', require: [replicated]}]")
            .await?;
        fixture.expect_output(1, "policy test registry.test/app:1", "still being copied").await?;
        fixture.done()
    })
    .await;
}
