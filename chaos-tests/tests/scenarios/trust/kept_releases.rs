//! A minimum release age stops no running workload, and lets tags advance.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::scan::Artifact;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::upstream::{Effect, Kind, Rule, Upstream};
use chaos_tests::wait::until;
use serde_json::json;
use trow_kubernetes::testing::FakeApi;

use super::cooldown::{release, serves};
use super::fixture::Registry;

const TAGGED: &str = "docker.io/acme/app:1";

fn policy(rest: &str) -> String {
    format!("version: 1\ndefault: allow\nmutate: {{tagToDigest: true}}\n{rest}\n")
}

/// Returns the settings for an upstream whose API has no dates.
fn settings(upstream: &Upstream) -> String {
    let settings = upstream.settings("docker.io");
    let endpoint = settings.lines().find_map(|line| line.strip_prefix("endpoint")).unwrap_or_default();
    format!("{settings}tag_ttl = '1s'\nhub_api{endpoint}\n")
}

fn pinned(image: &Artifact) -> String {
    format!("{TAGGED}@{}", image.digest)
}

/// Creates a Pod that names the tag, and whose node has pulled `image` from the upstream.
fn run_pod(api: &FakeApi, namespace: &str, image: &Artifact) {
    let status =
        json!({ "containerStatuses": [{ "name": "app", "imageID": format!("acme/app@{}", image.digest) }] });
    let spec = json!({ "containers": [{ "name": "app", "image": TAGGED }] });
    let metadata = json!({ "name": namespace, "namespace": namespace });
    api.put(
        &format!("/api/v1/pods/{namespace}"),
        json!({ "metadata": metadata, "spec": spec, "status": status }),
    );
}

async fn dry_run(registry: &Registry, policy: &str) -> Result<String> {
    let file = registry.fixture.cluster.root().join("draft.yaml");
    std::fs::write(&file, policy)?;
    registry.fixture.expect_exit(0, &format!("policy set --dry-run {}", file.display())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_keeps_what_it_ran_when_its_minimum_was_enforced_and_nothing_else() {
    scenario("kept releases", LIMIT, async {
        let (mut hub, api) = (Upstream::start().await?, FakeApi::start().await);
        let config = format!("retention.running = true\n{}", settings(&hub));
        let registry = Registry::start_in(Some(&api), 3, &config).await?;
        let (running, pulled, newest) = (release("running")?, release("pulled")?, release("newest")?);
        running.publish(&hub, "acme/app", "1")?;
        run_pod(&api, "shop", &running);
        pulled.publish(&hub, "acme/app", "1")?;
        serves(&registry, "1", &pulled, false).await?;

        let enforced = policy("minimumReleaseAge: 3d");
        let is_listed = async || {
            let output = dry_run(&registry, &enforced).await?;
            let names =
                |image, user| output.lines().any(|line| line.contains(&pinned(image)) && line.contains(user));
            Ok(names(&running, "stays allowed in namespace shop") && names(&pulled, "stays allowed in pulls"))
        };
        until("the dry run lists both", WAIT_LIMIT, is_listed).await?;
        ensure!(registry.set_policy(&enforced).await?.contains(&pinned(&running)));

        // This Pod has bypassed admission.
        newest.publish(&hub, "acme/app", "1")?;
        run_pod(&api, "other", &newest);
        registry.fixture.expect_exit(0, &format!("cache purge {TAGGED}")).await?;
        dry_run(&registry, &enforced).await?;
        until("the tag is held back", WAIT_LIMIT, async || {
            Ok(serves(&registry, "1", &pulled, true).await.is_ok())
        })
        .await?;
        registry.expect("other", &pinned(&newest), Some("minimumReleaseAge")).await?;
        registry.expect("other", &pinned(&running), Some("minimumReleaseAge")).await?;
        registry.expect("shop", &pinned(&pulled), Some("minimumReleaseAge")).await?;
        let explain = format!("policy explain {TAGGED} --namespace shop");
        for text in [running.digest.to_string(), newest.digest.to_string(), "has already run it".to_owned()] {
            registry.fixture.expect_output(0, &explain, &text).await?;
        }
        hub.down().await;
        ensure!(registry.pinned("shop", TAGGED).await? == pinned(&running));
        registry.expect("shop", &pinned(&running), None).await?;

        let by_digest = format!("acme/app@{}", running.digest);
        registry.fixture.expect_exit(0, &format!("cooldown approve {by_digest} --reason test")).await?;
        registry.fixture.expect_exit(0, &format!("cooldown revoke {by_digest}")).await?;
        registry.expect("shop", &pinned(&running), Some("minimumReleaseAge")).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_confirms_a_release_that_nobody_requests_and_the_status_reports_a_stuck_tag() {
    scenario("unrequested releases", LIMIT, async {
        let mut hub = Upstream::start().await?;
        let registry = Registry::start(3, &settings(&hub)).await?;
        registry.set_policy(&policy("minimumReleaseAge: 3s")).await?;
        let (first, second) = (release("first")?, release("second")?);
        first.publish(&hub, "acme/app", "1")?;
        registry.expect("shop", &pinned(&first), Some("; wait ")).await?;
        let is_confirmed = async || Ok(registry.fixture.json("cooldown list").await?["images"] == json!([]));
        until("the release is confirmed", WAIT_LIMIT, is_confirmed).await?;

        second.publish(&hub, "acme/app", "1")?;
        until("the tag is held back", WAIT_LIMIT, async || {
            Ok(serves(&registry, "1", &first, true).await.is_ok())
        })
        .await?;
        hub.down().await;
        let is_reported = async || {
            Ok(registry.fixture.json("cluster status").await?["warnings"].to_string().contains(TAGGED))
        };
        until("the status warns", WAIT_LIMIT, is_reported).await?;
        registry.expect("shop", &pinned(&second), Some("the upstream must confirm")).await?;
        hub.up().await?;
        until("the warning ends", WAIT_LIMIT, async || Ok(!is_reported().await?)).await?;
        ensure!(registry.pinned("shop", TAGGED).await? == pinned(&second));
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_gets_its_own_digest_also_under_resolves_and_none_that_cannot_be_pulled() {
    scenario("pinned releases", LIMIT, async {
        let hub = Upstream::start().await?;
        let registry = Registry::start(1, &settings(&hub)).await?;
        let rules = "mode: warn\nminimumReleaseAge: 3d\nallow: [{image: '**', require: [resolves]}]\n\
                     namespaces: [{match: [shop, other], mode: enforce}]";
        registry.set_policy(&policy(rules)).await?;
        let (old, new) = (release("old")?, release("new")?);
        old.publish(&hub, "acme/app", "1")?;
        registry
            .fixture
            .expect_exit(0, &format!("cooldown approve acme/app@{} --reason test", old.digest))
            .await?;
        registry.expect("shop", &registry.pinned("shop", TAGGED).await?, None).await?;
        new.publish(&hub, "acme/app", "1")?;
        until("pulls advance", WAIT_LIMIT, async || Ok(serves(&registry, "1", &new, false).await.is_ok()))
            .await?;
        ensure!(registry.pinned("shop", TAGGED).await? == pinned(&old));
        registry.expect("shop", &pinned(&old), None).await?;
        registry.fixture.expect_exit(0, &format!("policy test {TAGGED} --namespace shop")).await?;

        hub.rule(Rule::new(Effect::Response(404)).path(old.digest.to_string()));
        until("it is skipped", WAIT_LIMIT, async || {
            Ok(registry.pinned("other", TAGGED).await? == pinned(&new))
        })
        .await?;
        ensure!(registry.pinned("shop", TAGGED).await? == pinned(&old));
        ensure!(registry.warnings("shop", &pinned(&old)).await?.contains("neither upstream nor cached"));
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_test_of_many_images_with_a_slow_upstream_starts_every_cooldown() {
    scenario("many cooldowns", LIMIT, async {
        let hub = Upstream::start().await?;
        let registry = Registry::start(1, &hub.settings("ghcr.io")).await?;
        registry.set_policy(&policy("minimumReleaseAge: 3d")).await?;
        let repos: Vec<String> = (0..40).map(|number| format!("acme/app{number}")).collect();
        repos.iter().try_for_each(|repo| release(repo)?.publish(&hub, repo, "1"))?;
        hub.rule(Rule::new(Effect::Delayed(Duration::from_millis(700))).kind(Kind::Manifest));
        let images: Vec<String> = repos.iter().map(|repo| format!("ghcr.io/{repo}:1")).collect();
        let output = registry.fixture.expect_exit(1, &format!("policy test {}", images.join(" "))).await?;
        ensure!(output.matches("; wait ").count() == images.len(), "{output}");
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_is_sent_to_the_mirror_gets_a_digest_if_pulls_of_its_tag_are_denied() {
    scenario("mirrored releases", LIMIT, async {
        let hub = Upstream::start().await?;
        let registry = Registry::start(1, &settings(&hub)).await?;
        let rules = "minimumReleaseAge: 3d\nnamespaces: [{match: [dev], minimumReleaseAge: 0s}]";
        registry.set_policy(&policy(rules).replace("tagToDigest: true", "mirror: trow.test")).await?;
        let new = release("new")?;
        new.publish(&hub, "acme/app", "1")?;
        let image = registry.pinned("dev", TAGGED).await?;
        ensure!(image == format!("trow.test/f/{}", pinned(&new)), "{image}");
        registry.expect("dev", &image, None).await?;
        registry.expect("shop", &registry.pinned("shop", TAGGED).await?, Some("minimumReleaseAge")).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_change_reports_what_happens_to_workloads_whose_tags_nobody_has_pulled() {
    scenario("unpulled releases", LIMIT, async {
        let (hub, api) = (Upstream::start().await?, FakeApi::start().await);
        let config = format!("retention.running = true\n{}", settings(&hub));
        let registry = Registry::start_in(Some(&api), 1, &config).await?;
        let (old, current, new) = (release("old")?, release("current")?, release("new")?);
        for (namespace, image) in [("shop", &old), ("other", &current)] {
            image.publish(&hub, "acme/app", "1")?;
            run_pod(&api, namespace, image);
        }
        let (metadata, spec) = (
            json!({ "name": "backup", "namespace": "shop" }),
            json!({ "template": { "spec": { "containers": [{ "name": "job", "image": "acme/job:1" }] } } }),
        );
        let job = json!({ "metadata": metadata, "spec": { "jobTemplate": { "spec": spec } } });
        api.put("/apis/batch/v1/cronjobs/backup", job);

        let mirrored = policy("minimumReleaseAge: 3d").replace("tagToDigest: true", "mirror: trow.test");
        let unpinned = format!("{mirrored}namespaces: [{{match: ['*'], mutate: false}}]");
        let expected =
            ["is denied in namespace shop", "in namespace other, pulls", "name: docker.io/acme/job:1."];
        until("the dry run has all three", WAIT_LIMIT, async || {
            let output = dry_run(&registry, &unpinned).await?;
            Ok(expected.iter().all(|text| output.contains(text)))
        })
        .await?;
        ensure!(!registry.set_policy(&mirrored).await?.contains("is denied"));

        new.publish(&hub, "acme/app", "1")?;
        until("the tag is held back", WAIT_LIMIT, async || {
            Ok(serves(&registry, "1", &current, true).await.is_ok())
        })
        .await?;
        ensure!(registry.pinned("shop", TAGGED).await? == format!("trow.test/f/{}", pinned(&old)));
        registry.fixture.expect_exit(0, &format!("policy test {TAGGED} --namespace shop")).await?;

        release("job")?.publish(&hub, "acme/job", "1")?;
        until("the CronJob is allowed", WAIT_LIMIT, async || {
            Ok(registry.expect("shop", "acme/job:1", None).await.is_ok())
        })
        .await?;
        registry.expect("other", "acme/job:1", Some("minimumReleaseAge")).await?;
        registry.fixture.done()
    })
    .await;
}
