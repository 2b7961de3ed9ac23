//! Compares Trow's findings with those of `trivy image`.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::scan::kinds::{self, Kind};
use chaos_tests::scan::{Artifact, LOG4SHELL, MENTIONED_CVE, Scanner};
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::Value;

use super::fixture::Registry;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_scans_and_rescans_of_many_kinds_of_images_have_the_findings_of_trivy() {
    scenario("scan-parity", 2 * LIMIT, parity()).await;
}

async fn parity() -> Result<()> {
    let (registry, kinds) = (Registry::start(1).await?, kinds::all()?);
    let fixture = &registry.fixture;
    let Some(scanner) = Scanner::real(fixture.cluster.root())? else { return registry.fixture.done() };
    let _worker = registry.start_worker(&scanner, &[LOG4SHELL])?;
    for Kind { name, image, .. } in &kinds {
        image.push(&fixture.nodes[0], "team-a/old", name).await?;
    }
    for Kind { name, .. } in &kinds {
        let output = fixture.expect_exit(0, &format!("scan image team-a/old:{name}")).await?;
        ensure!(output.contains("some jars not identified yet") == (*name == "plain-jar"), "{output}");
    }

    let advisories = Vec::from_iter(kinds.iter().map(|kind| kind.advisory));
    let before = fixture.json("scan status").await?["worker"].take();
    let java = scanner.java_database_with(Some(&kinds::plain_jar()?))?;
    registry.import(&java, "ghcr.io/aquasecurity/trivy-java-db:1").await?;
    registry.import(&scanner.database(&advisories)?, "ghcr.io/aquasecurity/trivy-db:2").await?;
    until("the worker has used both new databases", 3 * WAIT_LIMIT, async || {
        let status = fixture.json("scan status").await?;
        let is_new = |field: &str| status["worker"][field] != before[field];
        Ok(is_new("database") && is_new("java_database") && status["queue"] == 0)
    })
    .await?;
    ensure!(
        scanner.images_read() == kinds.len() + 1,
        "only the image with the unidentified jar is read again"
    );

    for flags in ["", " --recreate"] {
        for Kind { name, image, advisory, is_affected } in &kinds {
            let expected = of_trivy(&scanner.plain_report(image)?);
            ensure!(expected.iter().any(|it| it[0] == advisory.id) == *is_affected, "{name}: {expected:?}");
            let found = of_trow(&fixture.json(&format!("scan image team-a/old:{name}{flags}")).await?);
            ensure!(found == expected, "{name}{flags}: Trow has {found:?}, and Trivy has {expected:?}");
        }
    }
    ensure!(scanner.images_read() == 2 * kinds.len() + 1, "{} images were read", scanner.images_read());
    ensure!(!fixture.expect_exit(0, "ls team-a/old").await?.contains("jars"));
    fixture.expect_output(0, "vulns openssl", "libssl3 3.5.0-r0 (openssl)").await?;

    let found = fixture.json(&format!("vulns {MENTIONED_CVE}")).await?;
    ensure!(
        items(&found["images"]).map(|it| &it["tag"]).eq(["suse"]),
        "only an advisory covers other CVEs: {found}"
    );
    // None of these has a finding, and the database has advisories for all releases but the first.
    fixture.expect_output(6, "scan image team-a/old:ubi10 --severity low", "OS packages not checked").await?;
    fixture.expect_output(0, "scan image team-a/old:vendor --severity low", "none found").await?;
    let alma = ("etc/almalinux-release", "AlmaLinux release 9.4\n");
    Artifact::with_rpm("tzdata", "AlmaLinux", &[alma])?
        .push(&fixture.nodes[0], "team-a/old", "minimal")
        .await?;
    fixture.expect_output(0, "scan image team-a/old:minimal --severity low", "none found").await?;
    registry.fixture.done()
}

/// The ID, package, version, severity and fix of each finding.
type Findings = BTreeSet<[String; 5]>;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn fields(finding: &Value, pointers: [&str; 5]) -> [String; 5] {
    let mut fields =
        pointers.map(|at| finding.pointer(at).and_then(Value::as_str).unwrap_or_default().to_owned());
    fields[3].make_ascii_lowercase();
    fields
}

fn of_trivy(report: &Value) -> Findings {
    let pointers = ["/VulnerabilityID", "/PkgName", "/InstalledVersion", "/Severity", "/FixedVersion"];
    items(&report["Results"])
        .flat_map(|it| items(&it["Vulnerabilities"]))
        .map(|it| fields(it, pointers))
        .collect()
}

fn of_trow(scan: &Value) -> Findings {
    let pointers = ["/id", "/package/name", "/package/version", "/severity", "/fixed_in"];
    items(&scan["findings"]).map(|it| fields(it, pointers)).collect()
}
