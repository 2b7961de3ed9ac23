//! Migrations from mocks of other registries, and from another Trow.

use anyhow::{Context as _, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Dialect, Effect, Guard, Rule, Upstream};
use reqwest::Method;
use serde_json::Value;

use super::rules::{
    HOST, ROBOT, add, add_referrer, index, remote, remote_with_login, signature_tag, with_mock,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_is_migrated_despite_the_quirks_of_each_registry() {
    use Dialect::{Artifactory, Distribution, Ecr, GitLab, Gitea, Harbor, Nexus, Quay, Trow0, Zot};
    scenario("replication-dialects", LIMIT * 2, async {
        for dialect in [Harbor, Distribution, Zot, GitLab, Ecr, Nexus, Quay, Artifactory, Gitea, Trow0] {
            migrate(dialect).await.with_context(|| format!("from {dialect:?}"))?;
        }
        Ok(())
    })
    .await;
}

async fn migrate(dialect: Dialect) -> Result<()> {
    let (dir, old, mut images) = (tempfile::tempdir()?, Upstream::start().await?, Vec::new());
    for repo in ["shop/a", "shop/b", "shop/c"] {
        images.extend(["1", "2", "3"].map(|tag| (repo, tag.to_owned(), add(&old, repo, tag))));
    }
    let (signed, signature) = (images[0].2.clone(), signature_tag(&images[0].2.digest));
    images.push(("shop/a", signature.clone(), add(&old, "shop/a", &signature)));
    let referrer = add_referrer(&old, "shop/a", &signed)?;
    if !matches!(dialect, Dialect::Zot | Dialect::Ecr | Dialect::Quay | Dialect::Artifactory) {
        old.add_manifest("shop/a", signature.strip_suffix(".sig"), index(&[&referrer]));
    }
    images.push(("shop/a", referrer.digest.to_string(), referrer.clone()));
    add(&old, "shop/empty", "gone");
    old.remove_tag("shop/empty", "gone");

    let (user, password) = (ROBOT.0.to_owned(), ROBOT.1.to_owned());
    old.imitate(dialect);
    old.guard(Some(match dialect {
        Dialect::Zot | Dialect::Ecr | Dialect::Nexus => Guard::Basic { user, password },
        _ => Guard::Bearer { realm: format!("http://{HOST}{}", Guard::REALM), user: Some((user, password)) },
    }));
    // The blobs are in a bucket, to which the registry redirects.
    let bucket = Upstream::start().await?;
    images.iter().for_each(|(repo, _, image)| bucket.add(repo, "any", image));
    if matches!(dialect, Dialect::Distribution | Dialect::GitLab | Dialect::Ecr) {
        old.rule(Rule::new(Effect::Redirect(format!("http://{}{{path}}", bucket.address))).path("/blobs/"));
    }
    let fixture =
        TestCluster::start(Plan::of(1).config(&remote_with_login(&old.address, dir.path(), ROBOT)?)).await?;
    fixture.set_policy(
        0,
        "access",
        "rules: [{who: [anyone], can: [push], repos: ['**']}]\nimmutable: [{repos: ['**'], tags: ['v*']}]",
    )
    .await?;

    fixture.set_rule("mode: migrate, paused: true").await?;
    has_referrer(&fixture, &signed, &referrer).await?;
    fixture.pulls("shop/c", "3", &images[8].2).await?;
    fixture.lacks("other/new", "v1").await?;
    fixture.push("other/new", "v1").await?;
    fixture.lacks("shop/c", "v1").await?;
    fixture.push("shop/c", "v1").await?;
    fixture.set_rule("mode: migrate").await?;
    fixture.until_idle().await?;
    // A pass finds a new referrer through the API, and sends one request per repository if there is none.
    let late = add_referrer(&old, "shop/b", &images[4].2)?;
    bucket.add("shop/b", "late", &late);
    old.clear_log();
    fixture.pass().await?;
    match dialect {
        Dialect::Zot | Dialect::Ecr | Dialect::Quay | Dialect::Artifactory => {
            images.push(("shop/b", late.digest.to_string(), late));
        }
        _ => {
            let requests =
                old.requests().iter().filter(|seen| seen.target.contains("/shop/a/referrers/")).count();
            ensure!(requests == 1, "{requests} requests for referrers");
        }
    }
    let report = fixture.expect_exit(0, "replication finish move").await?;
    ensure!(report.contains("such as f/docker/library/nginx") == (dialect == Dialect::Trow0), "{report}");
    ensure!(report.contains("ignores the case of tags") == (dialect == Dialect::Gitea), "{report}");
    ensure!(
        bucket.requests().iter().all(|request| request.authorization.is_none()),
        "the bucket got credentials"
    );
    drop((old, bucket));
    let list: Value = serde_json::from_slice(&fixture.nodes[0].tags("shop/b").await?.body)?;
    ensure!(list["tags"] == serde_json::json!(["1", "2", "3"]), "{list}");
    for (repo, reference, image) in &images {
        fixture.pulls(repo, reference, image).await?;
    }
    has_referrer(&fixture, &signed, &referrer).await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_of_something_that_exists_fails_the_image_and_names_the_request() {
    scenario("replication-denials", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        old.imitate(Dialect::Artifactory);
        let [signed, other, short] = ["signed", "other", "short"].map(|tag| add(&old, "app", tag));
        let signature = signature_tag(&signed.digest);
        add(&old, "app", &signature);
        let requests = [format!("manifests/{signature}"), format!("referrers/{}", other.digest)];
        requests.iter().for_each(|path| old.rule(Rule::new(Effect::Response(403)).path(path)));
        let layer = format!("/blobs/{}", short.blobs[0].0);
        old.rule(Rule::new(Effect::Header("content-length", "7".into())).method("HEAD").path(layer));
        fixture.set_rule("mode: copy, paused: true").await?;
        fixture.expect_output(1, "replication verify move", "has 7 bytes, but its manifest says").await?;
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        for (tag, request) in ["signed", "other"].into_iter().zip(requests) {
            fixture.lacks("app", tag).await?;
            fixture
                .expect_output(0, "replication status move", &format!("(request: /v2/app/{request})"))
                .await?;
        }
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_odd_response_does_not_hide_attachments() {
    scenario("replication-odd-responses", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let [gone, signed] = ["1", "2"].map(|tag| add(&old, "app", tag));
        // The source reports other misses with 404, so this denial is no miss, although the list lacks the tag.
        let tag = signature_tag(&signed.digest);
        let signature = add(&old, "app", &tag);
        old.rule(Rule::new(Effect::Omit(tag.clone())));
        old.rule(Rule::new(Effect::Response(403)).path(&tag).times(2));
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        fixture.pass().await?;
        fixture.pulls("app", &tag, &signature).await?;

        // A 404 for the referrers of a deleted manifest does not show that there is no such API.
        old.rule(Rule::new(Effect::Response(404)).path(gone.digest.to_string()));
        let referrer = add_referrer(&old, "app", &signed)?;
        fixture.pass().await?;
        fixture.pulls("app", &referrer.digest.to_string(), &referrer).await?;
        fixture.done()
    })
    .await;
}

async fn has_referrer(fixture: &TestCluster, subject: &Image, referrer: &Image) -> Result<()> {
    let request = fixture.nodes[0].request(Method::GET, &format!("/v2/shop/a/referrers/{}", subject.digest));
    let list: Value = serde_json::from_slice(&fixture.nodes[0].send("referrers", request).await?.body)?;
    ensure!(
        list["manifests"][0]["digest"] == referrer.digest.to_string() && list["manifests"][1].is_null(),
        "{list}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_trow_is_copied_with_the_repositories_that_its_anonymous_catalog_omits() {
    scenario("replication-from-trow", LIMIT, async {
        let (dir, old) = (tempfile::tempdir()?, TestCluster::start(Plan::of(1)).await?);
        let image = old.push("shop/app", "1").await?;
        old.push("shop/public", "1").await?;
        let access = "rules: [{who: [anyone], can: [pull], repos: [shop/public, 'from/**']}]";
        old.set_policy(0, "access", access).await?;
        let token = std::fs::read_to_string(&old.cluster.admin.token_file)?;
        let remote = remote_with_login(&old.cluster.nodes[0].client, dir.path(), ("admin", token.trim()))?;
        let fixture = TestCluster::start(Plan::of(1).config(&remote)).await?;
        fixture.set_policy(0, "access", access).await?;
        fixture
            .set_rule("mode: copy, repos: ['shop/**'], prefix: {source: shop, target: from/paris}")
            .await?;
        fixture.expect_exit(0, "replication finish move").await?;
        fixture.pulls("from/paris/app", "1", &image).await?;
        old.done().and(fixture.done())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_that_leads_to_this_cluster_is_an_error_and_not_an_empty_source() {
    scenario("replication-loop", LIMIT, async {
        let old = Upstream::start().await?;
        let fixture = TestCluster::start(Plan::of(1).config(&remote(&old.address))).await?;
        fixture.push("app", "1").await?;
        old.rule(Rule::new(Effect::Redirect(format!("http://{}{{path}}", fixture.cluster.nodes[0].client))));
        fixture.set_rule("mode: migrate").await?;
        fixture
            .until_rule(WAIT_LIMIT, |rule| {
                rule["problem"].as_str().is_some_and(|why| why.contains("set connect_to"))
            })
            .await?;
        ensure!(fixture.nodes[0].manifest("app", "2").await?.status == 503);
        fixture.expect_output(1, "replication verify move", "set connect_to").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_image_needs_one_manifest_request_unless_the_source_limits_pulls() {
    scenario("replication-requests", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let requests = |reference: &str| {
            ["HEAD", "GET"].map(|method| old.asked(method, &format!("/v2/app/manifests/{reference}")))
        };
        add(&old, "app", "first");
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        let image = add(&old, "app", "new");
        fixture.pass().await?;
        fixture.pulls("app", "new", &image).await?;
        let counts = [requests("new"), requests(&image.digest.to_string())];
        ensure!(counts == [[0, 1], [0, 0]], "{counts:?}");

        // The retries of an unsupported image cost no pulls.
        let schema_1 = "application/vnd.docker.distribution.manifest.v1+prettyjws";
        old.rule(Rule::new(Effect::Header("content-type", schema_1.into())).path("/manifests/legacy"));
        old.add_manifest("app", Some("legacy"), r#"{"schemaVersion":1}"#.into());
        fixture.pass().await?;
        fixture.pass().await?;
        fixture.expect_output(0, "replication status", "it is a Docker schema 1 image").await?;
        let [heads, gets] = requests("legacy");
        ensure!(heads > 0 && gets == 1, "{heads} HEADs and {gets} GETs");

        // Another tag of a copied image now costs no pull.
        old.rule(Rule::new(Effect::Header("ratelimit-remaining", "90;w=21600".into())));
        old.add("app", "alias", &image);
        fixture.pass().await?;
        fixture.pulls("app", "alias", &image).await?;
        let counts = [requests("alias"), requests(&image.digest.to_string())];
        ensure!(counts == [[1, 0], [0, 0]], "{counts:?}");
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_without_a_digest_header_is_tagged_only_if_the_source_serves_it_by_digest() {
    scenario("replication-no-digest-header", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        old.rule(Rule::new(Effect::RemoveHeader("docker-content-digest")));
        let current = add(&old, "app", "moving");
        fixture.set_rule("mode: copy").await?;
        fixture.until_idle().await?;
        // Like a body that was altered in transit, these have digests that the source does not know.
        for tag in ["moving", "new"] {
            let path = format!("/manifests/{}", add(&old, "app", tag).digest);
            old.rule(Rule::new(Effect::Response(404)).path(path));
        }
        fixture.pass().await?;
        fixture.pulls("app", "moving", &current).await?;
        fixture.lacks("app", "new").await?;
        fixture.expect_output(0, "replication status", "the source lacks the manifest").await?;
        fixture.done()
    })
    .await;
}
