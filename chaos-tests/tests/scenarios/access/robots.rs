//! The lifecycle of a robot account and its tokens.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use reqwest::Method;

use super::{ask, get, logged_in, secret, set, with_token};

const TAG: &str = "/v2/ci/app/manifests/v1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_robot_has_two_secrets_during_a_rotation_and_none_after_its_end() {
    scenario("robots", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let mut fixture = TestCluster::start(Plan::of(3)).await?;
    let nodes = fixture.nodes.clone();
    let ci = |node: usize, secret: &str| logged_in(&nodes[node], "robot+ci", secret);
    let token = async |secret: &str| with_token(&ci(0, secret), "repository:ci/app:pull", &nodes[2]).await;
    ensure!(get(&nodes[1], "/v2/").await? == 200, "nobody can log in yet");
    fixture.expect_output(2, "robot create ci", "--expires").await?;
    fixture.expect_output(1, "robot create ci --expires 6m", "such as 90d").await?;
    let first = secret(&fixture, "create ci --expires 90d --group builders").await?;
    ensure!(first.starts_with("trow_robot_") && get(&nodes[1], "/v2/").await? == 401);
    fixture.expect_output(1, "robot create ci --expires never", "robot+ci already exists").await?;
    set(&fixture, "version: 1\nrules: [{ who: [group:builders], can: [push], repos: [ci/**] }]").await?;
    let pushed = Image::random(&[100]).push(&ci(1, &first), "ci/app", "v1").await?;
    ensure!(pushed.status == 201 && pushed.header("warning").is_none(), "{pushed}");
    ensure!(!fixture.expect_exit(0, "robot list --output json").await?.contains(&first));
    ensure!(get(&logged_in(&nodes[0], "robot+other", &first), TAG).await? == 401);

    let of_first = token(&first).await?;
    let second = secret(&fixture, "rotate ci --expires 13d").await?;
    let warned = ask(&ci(2, &second), Method::GET, TAG).await?;
    ensure!(
        warned.ok() && warned.header("warning").is_some_and(|it| it.contains("robot+ci expires at")),
        "{warned}"
    );
    ensure!([get(&ci(2, &first), TAG).await?, get(&of_first, TAG).await?] == [200; 2], "there is no overlap");
    let metrics =
        reqwest::get(format!("http://{}/metrics", fixture.cluster.nodes[1].ops)).await?.text().await?;
    ensure!(metrics.contains("trow_robot_expiry_timestamp_seconds{robot=\"robot+ci\"} "), "no metric");
    let third = secret(&fixture, "rotate ci --overlap 0s --expires 3s").await?;
    for gone in [ci(2, &first), ci(1, &second), of_first] {
        ensure!(get(&gone, TAG).await? == 401, "a secret that has leaked is still valid");
    }
    until("the secret has expired", WAIT_LIMIT, async || Ok(get(&ci(1, &third), TAG).await? == 401)).await?;
    ensure!(ask(&ci(1, &third), Method::GET, TAG).await?.to_string().contains("expired at"));
    fixture.expect_output(0, "robot list", "(expired)").await?;

    let fourth = secret(&fixture, "rotate ci --expires never").await?;
    ensure!(get(&ci(0, &third), TAG).await? == 401, "the overlap brought an expired secret back");
    let before = token(&fourth).await?;
    fixture.expect_exit(0, "access log-out").await?;
    let after = token(&fourth).await?;
    ensure!([get(&before, TAG).await?, get(&after, TAG).await?] == [401, 200]);
    fixture.expect_exit(0, "robot delete ci").await?;
    ensure!([get(&ci(1, &fourth), TAG).await?, get(&after, TAG).await?] == [401; 2]);

    // Without a quorum the last node takes a token that another made, makes its own, and holds to the rules.
    let fifth = secret(&fixture, "create ci --expires never --group builders").await?;
    let of_n1 = token(&fifth).await?;
    fixture.cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    let of_n3 = with_token(&ci(2, &fifth), "repository:ci/app:pull", &nodes[2]).await?;
    let (a, b, c) = tokio::try_join!(get(&of_n1, TAG), get(&of_n3, TAG), get(&nodes[2], TAG))?;
    ensure!([a, b, c] == [200, 200, 401], "{a} {b} {c}");
    fixture.done()
}
