//! The `vulnerabilities` condition at the admission webhook.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, LOG4SHELL, Scanner, finding, submit};
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use chaos_tests::webhook::Decision;
use chaos_tests::{require, timing};
use serde_json::{Value, json};
use trow_raft_types::clock;

use super::fixture::{HOST, Registry};
use crate::released::review::Hooks;

const POLICY: &str = "version: 1\ndefault: allow\nvulnerabilities: { severity: critical, grace: 0s }\n";
const OPERATOR: &str = "system:serviceaccount:kafka:operator";
const CONTROLLER: &str = "system:serviceaccount:kube-system:replicaset-controller";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vulnerability_denies_a_new_deployment_but_not_its_pods_or_an_exception() {
    scenario("scan-policy", LIMIT, run()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_scanning_the_condition_and_the_commands_say_how_to_enable_it() {
    scenario("scan-disabled", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(1)).await?;
        Artifact::image(&[])?.push(&fixture.nodes[0], "app", "1").await?;
        let file = fixture.cluster.root().join("policy.yaml");
        std::fs::write(&file, POLICY)?;
        for command in [&format!("policy set {}", file.display()), "scan image app:1", "scan status", "vulns"]
        {
            fixture.expect_output(1, command, "scan.enabled").await?;
        }
        for command in ["ls app", "inspect app:1", "cluster status"] {
            let output = fixture.expect_exit(0, command).await?.to_lowercase();
            ensure!(!output.contains("vulnerab") && !output.contains("scan"), "{output}");
        }
        let test = format!("policy test --file {} nginx:1", file.display());
        fixture.expect_output(0, &test, "if vulnerabilities").await?;
        fixture.expect_exit(0, &format!("{test} --assume vulnerabilities")).await?;
        fixture.expect_exit(1, &format!("{test} --assume none")).await?;
        fixture.done()
    })
    .await;
}

fn review(kind: &str, user: &str, image: &str) -> Value {
    let pod = json!({ "spec": { "containers": [{ "name": "app", "image": image }] } });
    let (group, object) =
        if kind == "Pod" { ("", pod) } else { ("apps", json!({ "spec": { "template": pod } })) };
    let request = json!({
        "uid": "1", "kind": { "group": group, "kind": kind }, "operation": "CREATE", "namespace": "shop",
        "userInfo": { "username": user }, "object": object,
    });
    json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request })
}

fn day(from_today: u64) -> String {
    clock::timestamp(clock::now() + from_today * 24 * 3_600_000)[..10].to_owned()
}

async fn run() -> Result<()> {
    let mut registry = Registry::start(3).await?;
    let hooks = Hooks::of(&mut registry.fixture.cluster).await?;
    let (fixture, webhook) = (&registry.fixture, &hooks.nodes[1]);
    let denial = async |kind, user, image: &str| {
        anyhow::Ok(match webhook.validate(&review(kind, user, image)).await? {
            Decision::Allowed => None,
            Decision::Denied(why) => Some(why),
        })
    };
    ensure!(registry.set("policy", POLICY, 0).await?.contains("requireDigest"));

    // Nothing watches an image without a tag, so only the review can have requested its scan.
    let (image, scanner) = (Artifact::image(&[])?, Scanner::fake(fixture.cluster.root())?);
    image.publish(&registry.ghcr, "acme/app", "1")?;
    let upstream = format!("ghcr.io/acme/app@{}", image.digest);
    let why = denial("Deployment", "dev", &upstream).await?.context("an unscanned image is allowed")?;
    ensure!(why.contains(&format!("run `trow scan image f/{upstream}`")), "{why}");
    ensure!(denial("Pod", CONTROLLER, &upstream).await?.is_none());
    let worker = registry.start_worker(&scanner, &[LOG4SHELL])?;
    let is_vulnerable = async || {
        Ok(denial("Deployment", "dev", &upstream).await?.is_some_and(|why| why.contains(LOG4SHELL.id)))
    };
    until("the requested scan denies the image", WAIT_LIMIT, is_vulnerable).await?;
    ensure!(
        denial("Pod", "dev", &upstream).await?.is_some()
            && denial("Pod", CONTROLLER, &upstream).await?.is_none()
    );
    fixture.expect_output(0, &format!("audit --who {CONTROLLER} --output json"), LOG4SHELL.id).await?;
    drop(worker);

    let (image, own) = (Artifact::image(&[])?, format!("{HOST}/team-a/app:1"));
    image.push(&fixture.nodes[0], "team-a/app", "1").await?;
    let lower = (0..300).map(|n| finding(&format!("CVE-2020-{n}"), "high", "Lower"));
    let findings: Vec<Value> = lower.chain([finding(LOG4SHELL.id, "critical", "Log4Shell")]).collect();
    submit(&registry.admin()?, ("team-a/app", image.digest), &findings, 500).await?;
    let with_exception = |days| {
        let exception = json!({ "id": LOG4SHELL.id, "image": format!("{HOST}/team-a/**"), "until": day(days), "reason": "SEC-412" });
        format!("{POLICY}vulnerabilityExceptions: [{exception}]\n")
    };
    ensure!(registry.set("policy", &with_exception(400), 1).await?.contains("at most 366 days ahead"));
    ensure!(registry.set("policy", &with_exception(0), 0).await?.contains("expired on"));
    let why = denial("Deployment", "dev", &own).await?.context("an expired exception applies")?;
    ensure!(why.contains("CVE-2021-44228 (critical, log4j-core 2.14.1, fixed in 2.15.0)"), "{why}");
    fixture
        .expect_output(0, "audit --type admission.denied --output json", r#""denial":"vulnerable""#)
        .await?;
    registry.set("policy", &with_exception(2), 0).await?;
    ensure!(denial("Deployment", "dev", &upstream).await?.is_some());
    // A member's address is another name of the same registry.
    ensure!(
        denial("Deployment", "dev", &format!("{}/team-a/app:1", fixture.cluster.nodes[0].client))
            .await?
            .is_none()
    );

    let check = "scan image team-a/app:1 --policy --namespace shop";
    fixture.expect_output(0, check, "Not listed: 1 critical, 300 high.").await?;
    let package = json!({ "package": "log4j-core", "image": format!("{HOST}/team-a/app:1"), "until": day(2), "reason": "r" });
    let strict =
        format!("{POLICY}namespaces: [{{ match: [shop], vulnerabilities: {{ severity: high }} }}]\n");
    registry.set("policy", &strict, 0).await?;
    fixture.expect_output(1, check, "CVE-2020-299").await?;
    for flags in ["--policy", "--severity critical"] {
        let output = fixture.expect_exit(1, &format!("scan image team-a/app:1 {flags}")).await?;
        ensure!(
            output.contains("Log4Shell")
                && !output.contains("Lower")
                && output.contains("Not listed: 300 high."),
            "{output}"
        );
    }
    let why = denial("Pod", OPERATOR, &own).await?.context("an operator is exempt")?;
    ensure!(why.contains("add it to vulnerabilityControllers"), "{why}");
    let warned =
        registry.set("policy", &format!("{strict}vulnerabilityControllers: ['{OPERATOR}']"), 0).await?;
    let why = denial("Pod", OPERATOR, &own).await?.context("an image that never ran is a replacement")?;
    ensure!(warned.contains("retention.running") && why.contains("retention.running"), "{warned}{why}");
    registry.set("policy", &format!("{strict}vulnerabilityExceptions: [{package}]"), 0).await?;
    fixture.expect_output(0, check, "an exception allows all vulnerabilities of log4j-core").await?;

    let mut times = Vec::new();
    for _ in 0..require::size(100, 2000) {
        let began = Instant::now();
        ensure!(denial("Deployment", "dev", &own).await?.is_none());
        times.push(began.elapsed());
    }
    times.sort();
    timing::within("the p99 of a review", times[times.len() * 99 / 100 - 1], Duration::from_millis(10))?;

    // The exemption of one name holds for the image, and a waived denial does not hide another name's requirement.
    let member = &fixture.cluster.nodes[0].client;
    registry
        .set("policy", &format!("{POLICY}allow: [{{ image: {HOST}/**, vulnerabilities: none }}]"), 0)
        .await?;
    ensure!(denial("Deployment", "dev", &own).await?.is_none());
    registry
        .set("policy", &format!("{POLICY}allow: [{{ image: '{member}/**', require: [resolves] }}]"), 0)
        .await?;
    let moved = denial("Pod", CONTROLLER, &format!("{HOST}/team-a/app:absent@{}", image.digest)).await?;
    ensure!(moved.is_some_and(|why| why.contains("tag absent not found")));

    registry.set("policy", &POLICY.replace("grace: 0s", "maxAge: 1ms"), 0).await?;
    fixture.expect_output(1, &format!("policy test {own}"), "from a database that is").await?;
    let lenient = POLICY.replace("grace: 0s", "maxAge: 1ms, unscanned: warn");
    registry.set("policy", &lenient, 0).await?;
    fixture.expect_output(1, &format!("policy test {own}"), LOG4SHELL.id).await?;
    registry.set("policy", &format!("{lenient}vulnerabilityExceptions: [{package}]"), 0).await?;
    fixture.expect_output(0, &format!("policy test {own}"), "the image's scan result is from").await?;
    registry.fixture.done()
}
