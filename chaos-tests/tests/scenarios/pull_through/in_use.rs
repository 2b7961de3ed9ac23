//! The upstream images that Kubernetes workloads use are checked, fetched and kept.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use chaos_tests::client::Client;
use chaos_tests::clock;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::upstream::{Effect, Guard, Rule, Upstream};
use chaos_tests::wait::until_strict;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, SigningKey as _};
use serde_json::{Value, json};
use trow_kubernetes::testing::FakeApi;
use trow_raft_types::Digest;

use super::complete::pull_parts;
use super::fixture::{CacheFixture, HERE, KEEPS, LIMIT, REPO, SCENARIO_LIMIT, head, holders, index, pull};

const DAY_MS: u64 = 24 * 3_600_000;

/// Starts Trow as a StatefulSet in a mock Kubernetes cluster with an amd64 and an arm64 node.
async fn start(nodes: usize, config: &str) -> Result<(CacheFixture, FakeApi)> {
    let (upstream, api) = (Upstream::start().await?, FakeApi::start().await);
    api.scale(0, nodes as i32);
    for architecture in ["amd64", "arm64"] {
        let status = json!({ "nodeInfo": { "operatingSystem": "linux", "architecture": architecture } });
        api.put(
            &format!("/api/v1/nodes/{architecture}"),
            json!({ "metadata": { "name": architecture }, "status": status }),
        );
    }
    let config = format!("retention.running = true\n{config}{KEEPS}{}", upstream.settings("docker.io"));
    let config = config + "tag_ttl = \"1s\"\n";
    let mut cluster = Cluster::prepare(Plan::of(nodes).config(&config)).await?;
    let (root, address) =
        (cluster.root().to_owned(), api.config().cluster_url.authority().context("no address")?.to_string());
    for (ordinal, node) in cluster.nodes.iter_mut().enumerate() {
        node.make_pod(ordinal, &address, &root.join(format!("{ordinal}.kubeconfig")))?;
    }
    cluster.start_all().await?;
    Ok((CacheFixture { cluster, upstream }, api))
}

/// Publishes an index for amd64, arm64 and s390x.
fn release(cache: &CacheFixture, repo: &str) -> (Digest, [Image; 3]) {
    let images = [(); 3].map(|()| Image::random(&[50_000]));
    images.iter().for_each(|image| cache.upstream.add(repo, "part", image));
    let platforms: Vec<_> = images.iter().zip(["amd64", "arm64", "s390x"]).collect();
    (cache.upstream.add_manifest(repo, Some("1"), index(&platforms)), images)
}

/// Creates a Pod on the amd64 node.
fn run_pod(api: &FakeApi, name: &str, image: &str) {
    let spec = json!({ "nodeName": "amd64", "containers": [{ "name": "main", "image": image }] });
    api.put(
        &format!("/api/v1/pods/{name}"),
        json!({ "metadata": { "name": name, "namespace": "shop" }, "spec": spec }),
    );
}

/// Creates a CronJob that may run on any node.
fn schedule(api: &FakeApi, name: &str, image: &str) {
    let template = json!({ "spec": { "containers": [{ "name": "main", "image": image }] } });
    let spec = json!({ "jobTemplate": { "spec": { "template": template } } });
    api.put(
        &format!("/apis/batch/v1/cronjobs/{name}"),
        json!({ "metadata": { "name": name, "namespace": "shop" }, "spec": spec }),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_passes_only_with_a_current_list_and_every_blob_of_the_platforms_that_run() {
    scenario("cache check", SCENARIO_LIMIT, async {
        let (mut cache, api) = start(3, "cache.check_ignore = [\"registry.example/**\"]\n").await?;
        let (app, job) = (release(&cache, REPO).1, release(&cache, "team/job").1);
        run_pod(&api, "web", "app:1");
        run_pod(&api, "direct", "registry.example/direct:1");
        schedule(&api, "report", "trow.example/f/docker.io/team/job:1");
        cache
            .until_prints("cache check", 1, &["2 of 2", "Pod shop/web", "CronJob shop/report", "not cached"])
            .await?;
        ensure!(cache.upstream.requests().is_empty(), "the check has asked the upstream: {}", cache.asked());

        cache.until_prints("warm --running", 0, &["complete: 2 of 2", "1 more ignored"]).await?;
        for (image, is_needed) in app.iter().chain(&job).zip([true, false, false, true, true, false]) {
            let is_cached = !holders(&cache.cluster.nodes, &image.blobs[1].0).is_empty();
            ensure!(is_cached == is_needed, "{}", cache.asked());
        }
        cache.upstream.down().await;
        cache.until_prints("cache check", 0, &["complete"]).await?;
        pull_parts(&cache.clients(), &app[0], &[0, 1]).await?;

        api.hang_up(true);
        cache.until_prints("cache check", 1, &["no current list of workloads"]).await?;
        api.hang_up(false);
        cache.until_prints("cache check", 0, &["complete"]).await?;

        for node in &cache.cluster.nodes {
            let _ = std::fs::remove_file(node.file_of(&job[1].blobs[1].0));
        }
        let output = cache.until_prints("cache check", 1, &["1 of 2", "linux/arm64", "lacks 1 blob"]).await?;
        ensure!(!output.contains("linux/amd64"), "{output}");
        let leader = cache.cluster.leader(LIMIT).await?;
        let url = format!("http://{}/metrics", cache.cluster.nodes[leader].ops);
        let metrics = trow_kubernetes::testing::client().get(url).send().await?.text().await?;
        for (state, count) in [("complete", 1), ("incomplete", 1), ("unknown", 0)] {
            let sample = format!("trow_cache_images_in_use{{state=\"{state}\"}} {count}\n");
            ensure!(metrics.contains(&sample), "no {sample}");
        }
        cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_fails_until_anonymous_hosts_can_pull_an_image_that_was_cached_as_private() {
    scenario("cache check of private images", SCENARIO_LIMIT, async {
        let dir = tempfile::tempdir()?;
        let auth = dir.path().join("auth.json");
        std::fs::write(
            &auth,
            json!({ "auths": { "docker.io": { "username": "robot", "password": "secret" } } }).to_string(),
        )?;
        let (cache, api) = start(3, &format!("upstream.auth_file = {auth:?}\n")).await?;
        cache.upstream.guard(Some(Guard::Basic { user: "robot".to_owned(), password: "secret".to_owned() }));
        release(&cache, REPO);
        run_pod(&api, "web", "app:1");
        cache.until_prints("warm --running", 1, &["grant the Kubernetes nodes"]).await?;
        cache.until_prints("cache check", 1, &["1 of 1", "requires a login"]).await?;

        cache.upstream.guard(None);
        cache.until_prints("warm --running", 0, &["complete: 1 of 1"]).await?;
        cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn continuous_warming_fetches_new_workloads_but_not_purged_images() {
    scenario("warm_running", SCENARIO_LIMIT, async {
        let (cache, api) = start(
            3,
            "cache.warm_running = true\ncache.check_as = \"robot+nodes\"\nauth.anonymous_pull = false\n",
        )
        .await?;
        let (app, _) = (release(&cache, REPO).1, release(&cache, "team/job").1);
        run_pod(&api, "web", "app:1");
        cache.until_prints("cache check", 1, &["robot+nodes does not exist"]).await?;
        cache.until_prints("robot create nodes --expires 1d", 0, &[]).await?;
        cache.until_prints("cache check", 0, &["complete: 1 of 1"]).await?;
        cache.until_prints("cache purge app:1", 0, &[]).await?;

        schedule(&api, "report", "team/job:1");
        cache.until_prints("cache check", 1, &["1 of 2", "purged"]).await?;
        cache.fetched_once(REPO, &app[0])?;
        cache.until_prints("warm --running", 0, &["complete: 2 of 2"]).await?;
        cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_in_use_does_not_fall_back_to_an_image_that_lacks_its_platform() {
    scenario("useless fallback", SCENARIO_LIMIT, async {
        let (mut cache, api) = start(1, "").await?;
        let (clients, (_, old)) = (cache.clients(), release(&cache, REPO));
        ensure!(clients[0].manifest(HERE, "1").await?.status == 200, "GET of the index");
        pull_parts(&clients, &old[2], &[0, 1]).await?;
        cache.until_cached(&old[2]).await?;
        let (digest, new) = release(&cache, REPO);
        cache.upstream.rule(Rule::new(Effect::Response(404)).path(new[2].blobs[1].0.to_string()));
        until_resolves(&clients[0], digest).await?;
        run_pod(&api, "web", "app:1");
        cache.until_prints("warm --running", 0, &["complete: 1 of 1"]).await?;

        cache.upstream.down().await;
        let is_stale = async || Ok(head(&clients[0], HERE, "1").await?.header("warning").is_some());
        until_strict("the tag is stale", LIMIT, is_stale).await?;
        until_resolves(&clients[0], digest).await?;
        cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_does_not_fall_back_from_an_image_that_a_pod_runs_by_digest() {
    scenario("pinned Pod", SCENARIO_LIMIT, async {
        let (mut cache, api) = start(1, "").await?;
        let (clients, (previous, old)) = (cache.clients(), release(&cache, REPO));
        ensure!(clients[0].manifest(HERE, "1").await?.status == 200, "GET of the index");
        pull_parts(&clients, &old[0], &[0, 1]).await?;
        cache.until_cached(&old[0]).await?;
        let (digest, new) = release(&cache, REPO);
        cache.upstream.rule(Rule::new(Effect::Response(404)).path(new[0].blobs[1].0.to_string()));
        until_resolves(&clients[0], digest).await?;
        cache.upstream.down().await;
        until_resolves(&clients[0], previous).await?;

        let spec = json!({ "containers": [{ "name": "main", "image": format!("app:1@{digest}") }] });
        let container = json!({ "name": "main", "imageID": format!("docker.io/{REPO}@{digest}") });
        let (metadata, status) = (json!({ "name": "web" }), json!({ "containerStatuses": [container] }));
        api.put("/api/v1/pods/web", json!({ "metadata": metadata, "spec": spec, "status": status }));
        until_resolves(&clients[0], digest).await?;
        cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn continuous_warming_follows_a_tag_whose_cached_image_is_deleted_upstream() {
    scenario("warm a moved tag", SCENARIO_LIMIT, async {
        let (mut cache, api) = start(1, "cache.warm_running = true\n").await?;
        let (_, old) = release(&cache, REPO);
        ensure!(cache.clients()[0].manifest(HERE, "1").await?.status == 200, "GET of the index");
        cache.upstream.rule(Rule::new(Effect::Response(404)).path(old[0].digest.to_string()));
        release(&cache, REPO);
        run_pod(&api, "web", "app:1");
        cache.until_prints("cache check", 0, &["complete: 1 of 1"]).await?;
        cache.cluster.done();
        Ok(())
    })
    .await;
}

async fn until_resolves(client: &Client, digest: Digest) -> Result<()> {
    let resolves = async || {
        Ok(head(client, HERE, "1").await?.header("docker-content-digest") == Some(&*digest.to_string()))
    };
    until_strict(&format!("the tag resolves to {digest}"), LIMIT, resolves).await.map(drop)
}

/// Publishes an image with a signature in the format of cosign 2. Returns its digest and that of the signature's payload.
fn release_signed(cache: &CacheFixture, key: &KeyPair) -> Result<(Digest, Digest)> {
    let (digest, _) = release(cache, REPO);
    let critical = json!({
        "identity": { "docker-reference": "" }, "image": { "docker-manifest-digest": digest },
        "type": "cosign container image signature",
    });
    let (config, payload) = (Bytes::from("{}"), Bytes::from(json!({ "critical": critical }).to_string()));
    let describe = |kind: &str, bytes: &Bytes| {
        cache.upstream.add_bytes(REPO, bytes.clone());
        json!({ "mediaType": kind, "digest": Digest::sha256(bytes), "size": bytes.len() })
    };
    let mut layer = describe("application/vnd.dev.cosign.simplesigning.v1+json", &payload);
    layer["annotations"] =
        json!({ "dev.cosignproject.cosign/signature": BASE64_STANDARD.encode(key.sign(&payload)?) });
    let config = describe("application/vnd.oci.image.config.v1+json", &config);
    let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
    cache.upstream.add_manifest(
        REPO,
        Some(&format!("sha256-{}.sig", digest.hex())),
        manifest.to_string().into(),
    );
    Ok((digest, Digest::sha256(&payload)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_is_complete_only_with_the_signature_that_its_namespace_requires() {
    scenario("signatures in use", SCENARIO_LIMIT, async {
        let ((mut cache, api), key) = (start(3, "").await?, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?);
        release_signed(&cache, &key)?;
        run_pod(&api, "web", "app:1");
        cache.until_prints("warm --running", 0, &["complete: 1 of 1"]).await?;
        let file = cache.cluster.root().join("policy.json");
        for (namespace, code, text) in [("other", 0, "complete"), ("shop", 1, "lacks a signature")] {
            let signed = json!({ "match": [namespace], "allow": [{ "image": "docker.io/**", "signedBy": ["vendor"] }] });
            let policy = json!({
                "version": 1, "default": "allow", "mutate": { "tagToDigest": true },
                "keys": { "vendor": key.public_key_pem() }, "namespaces": [signed],
            });
            std::fs::write(&file, policy.to_string())?;
            cache.until_prints(&format!("policy set {}", file.display()), 0, &[]).await?;
            cache.until_prints("cache check", code, &[text]).await?;
        }
        cache.until_prints("warm --running", 0, &["complete: 1 of 1"]).await?;

        let (digest, payload) = release_signed(&cache, &key)?;
        until_resolves(&cache.clients()[0], digest).await?;
        cache.until_prints("cache check", 0, &["complete"]).await?;
        ensure!(!holders(&cache.cluster.nodes, &payload).is_empty(), "{}", cache.asked());
        cache.cluster.done();
        Ok(())
    })
    .await;
}

/// Returns the time since the last pull of each cached manifest of `repo`.
async fn idle_times(cache: &CacheFixture, repo: &str) -> Result<Vec<u64>> {
    let list: Value = serde_json::from_str(&cache.until_prints("cache list --output json", 0, &[]).await?)?;
    let images = list["images"].as_array().context("no images")?.iter();
    Ok(images.filter(|it| it["repository"] == repo).filter_map(|it| it["unused_ms"].as_u64()).collect())
}

/// Restarts the only node with a faster clock for `duration`, and then with the real one.
async fn accelerate(cache: &mut CacheFixture, factor: u32, duration: Duration) -> Result<()> {
    let node = &mut cache.cluster.nodes[0];
    node.kill();
    let plain = node.command.clone();
    node.command = [clock::accelerated(factor)?, plain.clone()].concat();
    node.start()?;
    let pid = node.pid();
    tokio::time::sleep(duration).await;
    node.kill();
    pid.into_iter().for_each(clock::clean_up_after);
    node.command = plain;
    node.start()?;
    node.ready(LIMIT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_in_use_are_complete_after_forty_days_without_a_pull() {
    if !clock::is_installed() {
        return;
    }
    scenario("forty days", Duration::from_secs(1500), async {
        let (mut cache, api) = start(1, "").await?;
        let (app, unused) = (release(&cache, REPO).1, Image::random(&[1000]));
        release(&cache, "team/job");
        cache.upstream.add("team/unused", "1", &unused);
        pull(&cache.clients()[0], "f/docker.io/team/unused", "1", &unused).await?;
        run_pod(&api, "web", "app:1");
        schedule(&api, "report", "team/job:1");
        cache.until_prints("cache check", 1, &["2 of 2"]).await?;
        cache.until_prints("warm --running", 0, &["complete: 2 of 2"]).await?;

        loop {
            accelerate(&mut cache, 15_000, Duration::from_secs(60)).await?;
            let idle = idle_times(&cache, "docker.io/library/app").await?.into_iter().min();
            let days = idle.context("the image in use has expired")? / DAY_MS;
            eprintln!("day {days}");
            if days >= 40 {
                break;
            }
        }
        // At this speed the list of workloads stays current while the hourly expiry runs.
        accelerate(&mut cache, 500, Duration::from_secs(20)).await?;
        ensure!(
            idle_times(&cache, "docker.io/team/unused").await?.is_empty(),
            "an unused image has not expired"
        );
        cache.upstream.down().await;
        cache.until_prints("cache check", 0, &["complete: 2 of 2"]).await?;
        ensure!(cache.clients()[0].manifest(HERE, "1").await?.status == 200, "the tag is not served");
        pull_parts(&cache.clients(), &app[0], &[0, 1]).await?;
        cache.cluster.done();
        Ok(())
    })
    .await;
}
