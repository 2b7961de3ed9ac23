//! Who sees results, and how they pass through backups.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, finding, submit};
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use reqwest::Method;

use super::fixture::{HOST, Registry};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_need_a_login_and_pull_permission_stay_text_and_survive_a_restore() {
    scenario("scan-access", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let registry = Registry::start(1).await?;
    let (fixture, admin) = (&registry.fixture, registry.admin()?);
    for (repo, id) in [("team-a/app", "CVE-A"), ("team-b/app", "CVE-B")] {
        let image = Artifact::image(&[])?;
        image.push(&admin, repo, "1").await?;
        submit(&admin, (repo, image.digest), &[finding(id, "high", "\u{1b}[2J\u{202e}title")], 1).await?;
    }
    let [b, viewer] = [registry.robot("b").await?, registry.robot("viewer").await?]
        .map(|it| format!("--token-file {}", it.display()));

    let own = fixture.expect_exit(0, &format!("scan image team-b/app:1 {b}")).await?;
    ensure!(own.contains(r"\u{1b}[2J\u{202e}title") && !own.contains('\u{1b}'), "{own}");
    // Anyone may pull from team-a, and so may every account.
    fixture.expect_output(0, &format!("vulns {b}"), "Searched 2 of 2").await?;
    let seen = fixture.expect_exit(0, &format!("vulns --package log4j {viewer}")).await?;
    ensure!(
        seen.contains("Searched 1 of 1")
            && seen.contains("that you may not pull")
            && !seen.contains("team-b"),
        "{seen}"
    );
    for command in ["scan image team-b/app:1", "scan image team-b/absent:1", "scan sbom team-b/app:1"] {
        fixture.expect_output(1, &format!("{command} {viewer}"), "may not see the scans").await?;
    }
    for command in ["ls team-b/app", "inspect team-b/app:1"] {
        ensure!(fixture.expect_exit(0, &format!("{command} {b}")).await?.contains("1 high"));
        ensure!(!fixture.expect_exit(0, &format!("{command} {viewer}")).await?.contains("1 high"));
    }
    registry.set("policy", "version: 1\ndefault: allow\nvulnerabilities: { severity: high }", 0).await?;
    fixture.expect_output(1, &format!("policy test {HOST}/team-b/app:1 {b}"), "CVE-B").await?;
    fixture
        .expect_output(
            1,
            &format!("policy test {HOST}/team-b/app:1 {viewer}"),
            "the details require pull permission",
        )
        .await?;
    for command in ["vulns --running", "scan status"] {
        fixture.expect_output(1, &format!("{command} {b}"), "cluster: [view]").await?;
    }
    fixture.expect_output(1, "vulns --running", "running images are not tracked").await?;

    let get = async |client: &chaos_tests::client::Client, path| {
        client.send(path, client.request(Method::GET, path)).await
    };
    let anonymous = &fixture.nodes[0];
    ensure!(get(anonymous, "/-/trow/v1/scan/image?name=team-a/app:1").await?.status == 401);
    let list = get(anonymous, "/-/trow/v1/images?repo=team-a/app").await?;
    ensure!(list.ok() && !String::from_utf8_lossy(&list.body).contains("vulnerabilities"), "{list}");
    ensure!(get(&admin, "/v2/f/scan_results/tags/list").await?.status == 400);
    fixture.expect_output(2, "delete f/scan_results", "stores the results").await?;
    for command in ["ls", "audit", "cache list"] {
        ensure!(!fixture.expect_exit(0, command).await?.contains("scan_results"), "trow {command}");
    }

    let backup = fixture.cluster.root().join("backup").display().to_string();
    fixture.expect_exit(0, &format!("backup {backup}")).await?;
    ensure!(!std::fs::read_to_string(format!("{backup}/index.json"))?.contains("scan_results"));
    let mut restored = TestCluster::start(Plan::of(1).config("scan.enabled = true")).await?;
    restored.expect_exit(0, &format!("restore {backup}")).await?;
    restored.cluster.healthy(WAIT_LIMIT).await?;
    restored.expect_output(0, "vulns CVE-B", "team-b/app:1").await?;
    restored.expect_output(0, "scan sbom team-b/app:1", "sha256:").await?;
    restored.done()?;
    registry.fixture.done()
}
