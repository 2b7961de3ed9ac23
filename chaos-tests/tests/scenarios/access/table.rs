//! The responses under the manual's sample policy: through every node, after a restore, and after a recovery.

use anyhow::{Context, Result, ensure};
use chaos_tests::client::{Client, Response};
use chaos_tests::image::Image;
use chaos_tests::issuer::{Algorithm, Issuer};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::Upstream;
use reqwest::Method;
use serde_json::json;

use super::{PASSWORD, admin, ask, get, logged_in, secret, set, with_token, with_users};

/// What the table needs beside a node.
struct Stage {
    github: Issuer,
    /// Signs service account tokens. The Kubernetes `access` test uses a real API server instead.
    kubernetes: Issuer,
    image: Image,
    robot: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_gives_the_same_replies_and_so_does_a_restored_and_a_recovered_cluster() {
    scenario("access-table", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let (dir, quay, image) = (tempfile::tempdir()?, Upstream::start().await?, Image::random(&[100]));
    quay.add("a/b", "v1", &image);
    let plan = with_users(3, dir.path(), &quay.settings("quay.io"))?;
    let (old, mut new) = tokio::try_join!(TestCluster::start(plan.clone()), TestCluster::start(plan))?;
    let (github, kubernetes) = (Issuer::with(Algorithm::Es256).await?, Issuer::with(Algorithm::Es256).await?);
    let page = include_str!("../../../../docs/guides/access-control.md");
    let sample =
        page.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).context("a sample")?;
    let sample = sample.replace("https://token.actions.githubusercontent.com", &github.url);
    set(
        &old,
        &sample.replace("kubernetes: true", &format!("kubernetes: true, keys: {}", kubernetes.key_set())),
    )
    .await?;
    let robot = secret(&old, "create ci --expires 90d --group dev").await?;
    for repo in ["public/x", "team-a/app", "team-b/app"] {
        ensure!(image.push(&admin(&old, 0)?, repo, "v1").await?.status == 201);
    }
    let stage = Stage { github, kubernetes, image, robot };
    for (round, node) in old.nodes.iter().enumerate() {
        stage.table(node, round).await.with_context(|| format!("through {}", node.node))?;
    }

    let backups = dir.path().join("backups").display().to_string();
    old.expect_exit(0, &format!("backup {backups}")).await?;
    let token =
        with_token(&logged_in(&old.nodes[0], "alice", PASSWORD), "repository:team-a/app:pull", &new.nodes[1])
            .await?;
    old.done()?;
    new.expect_exit(0, &format!("restore {backups}")).await?;
    new.cluster.healthy(WAIT_LIMIT).await?;
    stage.table(&new.nodes[1], 3).await.context("after a restore")?;
    ensure!(get(&token, "/v2/team-a/app/manifests/v1").await? == 401, "a token of the old cluster counts");

    new.cluster.settled(WAIT_LIMIT).await?;
    new.cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    new.expect_exit(0, "recover --lost n2 --lost n3").await?;
    stage.table(&new.nodes[0], 4).await.context("after a recovery")?;
    new.done()
}

fn expect(what: &str, status: u16, response: Response) -> Result<Response> {
    ensure!(response.status == status, "{what}: expected {status}, got {response}");
    Ok(response)
}

async fn pull(client: &Client, repo: &str, status: u16) -> Result<()> {
    expect(&format!("pull {repo}"), status, client.manifest(repo, "v1").await?).map(drop)
}

impl Stage {
    async fn table(&self, nobody: &Client, round: usize) -> Result<()> {
        let [alice, bob] = ["alice", "bob"].map(|name| logged_in(nobody, name, PASSWORD));
        let (own, tag) = (Image::random(&[100]), format!("v1.{round}"));
        let push = async |client: &Client, repo: &str, status| {
            expect(&format!("push {repo}"), status, own.push(client, repo, &tag).await?)
        };
        let other = async |client: &Client, method, path: &str, status| {
            expect(path, status, ask(client, method, path).await?)
        };

        for (repo, status) in
            [("f/quay.io/a/b", 200), ("public/x", 200), ("team-a/app", 401), ("team-a/none", 401)]
        {
            pull(nobody, repo, status).await?;
        }
        other(nobody, Method::GET, "/v2/a/b/manifests/v1?ns=quay.io", 200).await?;
        pull(&logged_in(nobody, "alice", "wrong"), "public/x", 401).await?;

        for (repo, status) in [
            ("home/alice/x", 201),
            ("home/alice", 403),
            ("home/bob/x", 403),
            ("team-a/app", 201),
            ("team-a/release", 201),
            ("team-a/release/app", 403),
            ("team-a2/app", 403),
            ("f/quay.io/a/b", 405),
        ] {
            push(&alice, repo, status).await?;
        }
        other(&alice, Method::DELETE, &format!("/v2/team-a/app/manifests/{tag}"), 403).await?;
        other(&alice, Method::DELETE, &format!("/v2/home/alice/x/manifests/{tag}"), 202).await?;

        let ci = logged_in(nobody, "ci", &self.github.token(json!({})));
        push(&ci, "team-a/release/app", 201).await?;
        push(&ci, "team-a/release/app", 201).await?;
        // The tag of the first round is one that a backup has.
        for tag in [&tag, "v1.0"] {
            expect("other bytes", 403, self.image.push(&ci, "team-a/release/app", tag).await?)?;
        }
        let branch = logged_in(nobody, "ci", &self.github.token(json!({ "ref": "refs/heads/x" })));
        pull(&branch, "public/x", 200).await?;
        // Only a token that a rule knows tells whether a name is a user's.
        pull(&logged_in(nobody, "bob", &self.github.token(json!({ "ref": "x" }))), "public/x", 200).await?;
        pull(&logged_in(nobody, "bob", &self.github.token(json!({}))), "public/x", 401).await?;
        push(&branch, "team-a/release/app", 403).await?;
        other(&branch, Method::GET, "/v2/token", 401).await?;
        other(&ci, Method::GET, "/v2/token", 200).await?;

        let account =
            self.kubernetes.token(json!({ "aud": "trow", "sub": "system:serviceaccount:team-a:web" }));
        let pod = nobody.clone().authorized(&format!("Bearer {account}"));
        pull(&pod, "team-a/app", 200).await?;
        pull(&pod, "team-b/app", 403).await?;
        let robot = logged_in(nobody, "robot+ci", &self.robot);
        pull(&robot, "team-a/app", 200).await?;
        pull(&robot, "team-b/app", 403).await?;

        let narrow = with_token(&alice, "repository:home/alice/y:pull,push", nobody).await?;
        let mount = |into: &str, from: &str, image: &Image| {
            format!("/v2/{into}/blobs/uploads/?mount={}&from={from}", image.blobs[1].0)
        };
        other(&narrow, Method::POST, &mount("home/alice/y", "team-a/app", &self.image), 202).await?;
        let refused = push(&narrow, "home/alice/z", 401).await?;
        let asks = "scope=\"repository:home/alice/z:pull,push\",error=\"insufficient_scope\"";
        ensure!(
            refused.header("www-authenticate").is_some_and(|it| it.ends_with(asks)),
            "{:?}",
            refused.headers
        );
        other(&bob, Method::POST, &mount("team-a/app", "home/alice/x", &own), 202).await?;
        other(&alice, Method::POST, &mount("team-a/copy", "home/alice/x", &own), 201).await?;
        let catalog = other(&bob, Method::GET, "/v2/_catalog", 200).await?.to_string();
        ensure!(catalog.contains("team-a/app") && !catalog.contains("home/alice"), "{catalog}");

        for (method, path, status) in
            [(Method::GET, "status", 200), (Method::GET, "audit", 200), (Method::PUT, "policy", 403)]
        {
            other(&alice, method.clone(), &format!("/-/trow/v1/{path}"), status).await?;
            other(&bob, method, &format!("/-/trow/v1/{path}"), 401).await?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_anonymous_pull_nobody_without_a_name_pulls_whatever_the_document_says() {
    scenario("access-no-anonymous", LIMIT, async {
        let dir = tempfile::tempdir()?;
        let plan = with_users(1, dir.path(), "")?.env("TROW_AUTH_ANONYMOUS_PULL", "false");
        let fixture = TestCluster::start(plan).await?;
        set(&fixture, "version: 1\nrules: [{ who: [anyone], can: [pull], repos: [public/**] }]").await?;
        Image::random(&[100]).push(&admin(&fixture, 0)?, "public/x", "v1").await?;
        pull(&fixture.nodes[0], "public/x", 401).await?;
        pull(&logged_in(&fixture.nodes[0], "bob", PASSWORD), "public/x", 200).await?;
        fixture.done()
    })
    .await;
}
