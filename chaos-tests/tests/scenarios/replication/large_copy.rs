//! A copy of many repositories from distribution, during which the leader is killed.

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::layout::{INDEX, Layout};
use chaos_tests::registry::{Registry, TokenProxy};
use chaos_tests::report::scenario;
use chaos_tests::require::{self, size};
use chaos_tests::test_cluster::replication::is_idle;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::tool::Tool;
use chaos_tests::upstream::Kind;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Method;
use trow_raft_types::Digest;

use super::rules::{HOST, ROBOT, index, remote_with_login, signature_tag};

pub const SIGNATURE_FORMS: [&str; 2] = ["--new-bundle-format=false", "--new-bundle-format=true"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_survives_three_leaders_and_verify_finds_exactly_the_planted_faults() {
    if require::tools(&["docker-registry", "cosign", "crane"]) {
        scenario("replication-large-copy", size(LIMIT * 2, LIMIT * 7), run()).await;
    }
}

/// A repository at the source.
struct Seeded {
    name: String,
    tags: Vec<(String, Digest)>,
    /// The first is `v0`, the second `v1`.
    images: Vec<Image>,
}

async fn push(old: &Client, repo: &str, tag: Option<&str>) -> Result<Image> {
    let image = Image::random(&[2_000]);
    let response = image.push(old, repo, tag.unwrap_or(&image.digest.to_string())).await?;
    ensure!(response.status == 201, "{response}");
    Ok(image)
}

/// Pushes `count` tags. Every fifth is an index of two images, and the last is a signature of the first.
async fn seed(old: &Client, name: String, count: usize) -> Result<Seeded> {
    let (mut tags, mut images) = (Vec::new(), Vec::<Image>::new());
    for number in 0..count {
        let tag = if number + 1 == count { signature_tag(&images[0].digest) } else { format!("v{number}") };
        if number % 5 == 3 {
            let children = [push(old, &name, None).await?, push(old, &name, None).await?];
            let index = index(&children.each_ref());
            ensure!(old.put_manifest(&name, &tag, INDEX, index.clone()).await?.status == 201);
            tags.push((tag, Digest::sha256(&index)));
            images.extend(children);
        } else {
            let image = push(old, &name, Some(&tag)).await?;
            tags.push((tag, image.digest));
            images.push(image);
        }
    }
    Ok(Seeded { name, tags, images })
}

async fn has_everything(node: &Client, repo: &Seeded) -> Result<()> {
    let by_digest = repo.images.iter().map(|image| (image.digest.to_string(), image.digest));
    for (reference, digest) in repo.tags.iter().cloned().chain(by_digest) {
        let response = node.manifest(&repo.name, &reference).await?;
        ensure!(Digest::sha256(&response.body) == digest, "{} {reference}: {response}", repo.name);
    }
    for (digest, _) in repo.images.iter().flat_map(|image| &image.blobs) {
        chaos_tests::audit::blob(node, &repo.name, digest).await?;
    }
    Ok(())
}

/// Pushes the multi-platform image `signed:v1`, and signs it in both forms. Returns cosign with its key.
pub async fn sign(address: &str, dir: &std::path::Path) -> Result<Tool> {
    let (image, (layout, _)) = (format!("{address}/signed:v1"), Layout::multi(&dir.join("layout"), "v1")?);
    Tool::new("crane", dir)?.run(&["push", &layout.dir.display().to_string(), &image]).await?;
    let cosign = Tool::new("cosign", dir)?.env("COSIGN_PASSWORD", "");
    cosign.run(&["generate-key-pair"]).await?;
    for form in SIGNATURE_FORMS {
        let flags = "sign --yes --use-signing-config=false --tlog-upload=false --allow-http-registry --key cosign.key";
        cosign.run(&flags.split(' ').chain([form, &image]).collect::<Vec<_>>()).await?;
    }
    Ok(cosign)
}

async fn run() -> Result<()> {
    let (dir, (repos, tags)) = (tempfile::tempdir()?, size((12, 10), (250, 20)));
    let old = Registry::start(&dir.path().join("old")).await?;
    let (client, cosign) = (old.client(), sign(&old.address, dir.path()).await?);
    let seeding = stream::iter(0..repos).map(|number| seed(&client, format!("team/app{number}"), tags));
    let seeded: Vec<Seeded> = seeding.buffered(12).try_collect().await?;
    let proxy = TokenProxy::start(&old.address, HOST, ROBOT).await?;
    // The small copy is slowed down, so that it is still running at the third kill.
    let settings = remote_with_login(&proxy.address, dir.path(), ROBOT)? + size("rate = 150", "");
    let mut fixture = TestCluster::start(Plan::of(3).config(&settings)).await?;
    fixture.set_policy(0, "access", "rules: [{who: [anyone], can: [pull], repos: ['**']}]").await?;

    let (began, total) = (std::time::Instant::now(), (repos * tags) as u64);
    fixture.set_rule("mode: copy").await?;
    for sixths in 1..=3 {
        let rule = fixture
            .until_rule(LIMIT * 2, |rule| rule["copied_tags"].as_u64() >= Some(total * sixths / 6))
            .await?;
        ensure!(!is_idle(&rule), "the copy ended before kill {sixths}");
        let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
        fixture.cluster.nodes[leader].kill();
        fixture.cluster.start_all().await?;
    }
    let rule = fixture.until_rule(LIMIT * 2, is_idle).await?;
    eprintln!(
        "{repos} repositories in {:.1?} and {} requests: {rule}",
        began.elapsed(),
        proxy.take_requests().len()
    );
    ensure!(rule["failed"] == 0 && rule["conflicts"] == 0 && rule["copied_tags"] == total + 3, "{rule}");
    let checks =
        seeded.iter().zip(fixture.nodes.iter().cycle()).map(|(repo, node)| has_everything(node, repo));
    stream::iter(checks).buffer_unordered(6).try_collect::<()>().await?;
    for form in SIGNATURE_FORMS {
        let image = format!("{}/signed:v1", fixture.cluster.nodes[1].client);
        let flags = "verify --insecure-ignore-tlog=true --allow-http-registry --key cosign.pub";
        cosign.run(&flags.split(' ').chain([form, &image]).collect::<Vec<_>>()).await?;
    }

    fixture.expect_exit(0, "delete team/app0:v2").await?;
    fixture.expect_exit(0, "replication run move").await?;
    fixture.until_rule(LIMIT, is_idle).await?;
    let requests = proxy.take_requests();
    let count =
        |method, kind| requests.iter().filter(|request| request.0 == method && request.1 == kind).count();
    ensure!(
        count(Method::GET, Kind::Manifest) + count(Method::GET, Kind::Blob) == 0,
        "the second pass downloads"
    );
    ensure!(count(Method::HEAD, Kind::Manifest) as u64 >= total, "the second pass skips tags");
    eprintln!("the second pass sent {} requests", requests.len());
    fixture.lacks("team/app0", "v2").await?;
    ensure!(fixture.findings(0).await? == ["team/app0:v2 changed_here"]);

    planted_faults(&fixture, &client, &seeded).await?;
    fixture.done()
}

/// A moved tag, a new signature and a blob without replicas are found, and are copied again.
async fn planted_faults(fixture: &TestCluster, old: &Client, seeded: &[Seeded]) -> Result<()> {
    let moved = push(old, "team/app1", Some("v1")).await?;
    let signature = signature_tag(&seeded[2].images[1].digest);
    push(old, "team/app2", Some(&signature)).await?;
    fixture.cluster.settled(LIMIT).await?;
    let damaged = &seeded[3].images[1];
    for node in &fixture.cluster.nodes {
        std::fs::remove_file(node.file_of(&damaged.blobs[1].0))?;
    }
    let findings = fixture.findings(1).await?;
    let faults = ["team/app1:v1".to_owned(), format!("team/app2:{signature}"), "team/app3:v1".to_owned()];
    ensure!(findings[1..] == faults.map(|image| format!("{image} missing")), "{findings:?}");

    fixture.expect_output(1, "replication finish move", "run `trow scrub`").await?;
    fixture.expect_exit(1, "scrub").await?;
    fixture.expect_output(1, "replication verify move", "`trow replication approve move IMAGE`").await?;
    fixture.expect_exit(0, "replication approve move team/app3:v1").await?;
    fixture.expect_output(0, "replication finish move", "The rule move is finished").await?;
    fixture.pulls("team/app1", "v1", &moved).await?;
    fixture.pulls("team/app3", "v1", damaged).await?;
    fixture.lacks("team/app0", "v2").await
}
