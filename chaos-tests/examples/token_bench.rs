//! Compares manifest GETs with a personal access token and with a robot account's secret, on three nodes.
//!
//! It needs `wrk`. `docs/development/component-benchmarks.md` has the command and the results.

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::issuer::{AUDIENCE, Algorithm, CLIENT_SECRET, Issuer, UserAgent};
use tokio::process::Command;

const ROUNDS: usize = 21;
const REPO: &str = "team-a/app";

#[tokio::main]
async fn main() -> Result<()> {
    let (dir, issuer) = (tempfile::tempdir()?, Issuer::with(Algorithm::Es256).await?);
    let secret = dir.path().join("client.secret");
    std::fs::write(&secret, CLIENT_SECRET)?;
    let plan = Plan::of(3).config(&format!("[auth.sso]\nclient_secret_file = {secret:?}\n"));
    let cluster = Cluster::start(plan).await?;
    let headers = authorization_headers(&cluster, &issuer).await?;
    let client = cluster.nodes[0].client().authorized(&headers[0].1);
    ensure!(Image::random(&[100]).push(&client, REPO, "v1").await?.status == 201, "the push failed");

    let url = format!("http://{}/v2/{REPO}/manifests/v1", cluster.nodes[0].client);
    let mut rates = vec![Vec::new(); headers.len()];
    for round in 0..ROUNDS {
        for turn in 0..headers.len() {
            let index = (round + turn) % headers.len();
            rates[index].push(requests_per_second(&url, &headers[index].1).await?);
        }
    }
    for ((name, _), own) in headers.iter().zip(&rates) {
        let ratio = median(own.iter().zip(&rates[0]).map(|(own, robot)| own / robot).collect());
        println!("{name}: {:.0} requests/s, {ratio:.2} of a robot account's rate", median(own.clone()));
    }
    cluster.done();
    Ok(())
}

/// Creates the credentials. Returns a description and an `Authorization` header for each, the baseline first.
async fn authorization_headers(cluster: &Cluster, issuer: &Issuer) -> Result<Vec<(&'static str, String)>> {
    let (server, file) = (&cluster.nodes[0].client, cluster.root().join("access.yaml"));
    let console = format!("http://{server}/ui/");
    let policy = format!(
        "version: 1
issuers: {{ corp: {{ url: '{}', audience: {AUDIENCE}, login: {{ console: '{console}' }} }} }}
groups: {{ team-a: [{{ issuer: corp, claims: {{ groups: a }} }}, robot+ci] }}
rules: [{{ who: [group:team-a], can: [manage], repos: [team-a/**] }}]",
        issuer.url
    );
    std::fs::write(&file, policy)?;
    let trow = async |arguments: &[&str]| {
        let (code, output, error) = cluster.admin.run(server, arguments).await?;
        ensure!(code == 0, "{arguments:?}: {error}");
        Ok(output.trim().to_owned())
    };
    trow(&["access", "set", &file.display().to_string()]).await?;
    let robot = trow(&["robot", "create", "ci", "--expires", "90d"]).await?;

    let guids: Vec<String> = (0..199).map(|number| format!("{number:036}")).collect();
    issuer.people(|people| {
        people.put("alice", &["a"]);
        people.put("ann", &Vec::from_iter(guids.iter().map(String::as_str).chain(["a"])));
    });
    let create = async |account: &str, page: &str, prefix: &str| {
        let mut agent = UserAgent::logged_in(&console, account).await?;
        agent.post_for(page, "name=ci&can=pull&repos=team-a/**", prefix).await
    };
    let basic = |user: &str, password: String| {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
    };
    Ok(vec![
        ("robot account", basic("robot+ci", robot)),
        ("token", basic("x", create("alice", "you?do=create", "trow_pat_").await?)),
        ("token, owner in 200 groups", basic("x", create("ann", "you?do=create", "trow_pat_").await?)),
        (
            "scoped robot account",
            basic("robot+team-a+ci", create("alice", "teams/team-a?do=create", "trow_robot_").await?),
        ),
    ])
}

async fn requests_per_second(url: &str, authorization: &str) -> Result<f64> {
    let mut wrk = Command::new("wrk");
    wrk.args(["--threads", "1", "--connections", "16", "--duration", "1s", url]);
    wrk.args(["--header", &format!("Authorization: {authorization}")]);
    let report = String::from_utf8(wrk.output().await.context("run wrk")?.stdout)?;
    ensure!(!report.contains("Non-2xx") && !report.contains("Socket errors"), "requests failed: {report}");
    let rate = report.lines().find_map(|line| line.strip_prefix("Requests/sec:"));
    Ok(rate.with_context(|| format!("wrk reported no rate: {report}"))?.trim().parse()?)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
