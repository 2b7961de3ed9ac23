//! The real Trivy, without a network.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, DATABASE, FIXED_OPENSSL, LOG4SHELL, OPENSSL, Scanner};
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use chaos_tests::{metrics, require, timing};
use serde_json::Value;

use super::fixture::{HOST, Registry};

const DATABASE_NAME: &str = "ghcr.io/aquasecurity/trivy-db:2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushed_cached_and_imported_images_have_their_findings_and_gaps() {
    scenario("scan-trivy", LIMIT, findings()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_database_is_matched_without_a_pull_and_an_empty_one_is_rejected() {
    scenario("scan-databases", 2 * LIMIT, databases()).await;
}

async fn findings() -> Result<()> {
    let registry = Registry::start(3).await?;
    let fixture = &registry.fixture;
    let Some(scanner) = Scanner::real(fixture.cluster.root())? else { return registry.fixture.done() };
    fixture.expect_output(0, "cluster status", "no scan worker has connected").await?;
    let worker = registry.start_worker(&scanner, &[LOG4SHELL, FIXED_OPENSSL])?;
    let has_database = async || Ok(fixture.json("scan status").await?["worker"]["database"].is_u64());
    until("the worker has its databases", WAIT_LIMIT, has_database).await?;

    Artifact::with_log4j()?.push(&fixture.nodes[1], "team-a/app", "1").await?;
    timing::within(
        "scanning a pushed image",
        registry.until_found(LOG4SHELL.id, 1).await?,
        Duration::from_secs(30),
    )?;
    Artifact::with_log4j()?.publish(&registry.ghcr, "acme/cached", "1")?;
    registry.import(&Artifact::with_log4j()?, "ghcr.io/acme/imported:1").await?;
    for image in [&format!("{HOST}/team-a/app:1"), "ghcr.io/acme/cached:1", "f/ghcr.io/acme/imported:1"] {
        ensure!(registry.ids(image).await? == [LOG4SHELL.id], "{image}");
    }
    fixture
        .expect_output(1, "scan image team-a/app:1 --severity high", "1 finding of severity high or above")
        .await?;
    fixture.expect_output(0, "vulns --package LOG4J", "f/ghcr.io/acme/imported:1").await?;
    fixture.expect_output(0, "vulns cve-2021-44228", "Searched 3 of 3 images.").await?;
    fixture.expect_output(0, "ls team-a/app", "1 critical").await?;
    fixture.expect_output(0, "inspect team-a/app:1", "log4j-core 2.14.1  2.15.0").await?;
    let sbom: Value = serde_json::from_str(&fixture.expect_exit(0, "scan sbom team-a/app:1").await?)?;
    ensure!(
        sbom["bomFormat"] == "CycloneDX" && sbom["components"].to_string().contains("pkg:deb/debian/libssl3")
    );

    let npm = ("app/node_modules/a/package.json", &br#"{"name": "a", "version": "1.0.0"}"#[..]);
    let gaps = [
        (
            Artifact::with_openssl(("etc/os-release", "ID=acme\nVERSION_ID=1\n"), &[])?,
            "OS packages not checked",
        ),
        (Artifact::with_openssl(("etc/debian_version", "9.13\n"), &[])?, "OS is end-of-life"),
        (Artifact::image(&[])?, "no packages recognized"),
        (Artifact::with_openssl(("etc/debian_version", "trixie/sid\n"), &[])?, "OS packages not checked"),
        (Artifact::image(&[("etc/os-release", b"ID=arch\n"), npm])?, "OS packages not checked"),
    ];
    for (tag, (image, _)) in gaps.iter().enumerate() {
        image.push(&fixture.nodes[0], "team-a/odd", &tag.to_string()).await?;
    }
    for (tag, (_, gap)) in gaps.iter().enumerate() {
        fixture.expect_output(6, &format!("scan image team-a/odd:{tag} --severity low"), gap).await?;
    }
    ensure!(!fixture.expect_exit(0, "ls team-a/odd").await?.contains("none found"));
    Artifact::image(&[npm])?.push(&fixture.nodes[0], "team-a/without-os", "1").await?;
    fixture.expect_output(0, "scan image team-a/without-os:1", "none found").await?;
    fixture.expect_output(6, "vulns CVE-2000-1", "5 could be checked only in part").await?;
    ensure!(scanner.images_read() == 9, "{} images were read", scanner.images_read());
    eprintln!(
        "peak memory: worker {} bytes, node {}",
        worker.peak_memory()?,
        fixture.cluster.nodes[0].peak_memory()?
    );
    registry.fixture.done()
}

async fn databases() -> Result<()> {
    let (registry, count) = (Registry::start(3).await?, require::size(3, 100));
    let fixture = &registry.fixture;
    let Some(scanner) = Scanner::real(fixture.cluster.root())? else { return registry.fixture.done() };
    // With a retention policy, pulls are recorded within a second.
    registry.set("retention", "version: 1\ndelete: [{ repos: [other], tags: ['*'] }]", 0).await?;
    for tag in 0..count {
        Artifact::with_log4j()?.push(&fixture.nodes[0], "team-a/app", &tag.to_string()).await?;
    }
    let older = scanner.database(&[LOG4SHELL, OPENSSL])?;
    let worker = registry.start_worker(&scanner, &[LOG4SHELL])?;
    registry.until_found(LOG4SHELL.id, count).await?;

    for (database, why) in
        [(scanner.database(&[])?, "it lacks CVE-2021-44228"), (older, "older than the one in use")]
    {
        database.publish(&registry.ghcr, DATABASE.0, DATABASE.1)?;
        fixture.expect_exit(0, &format!("cache purge {DATABASE_NAME}")).await?;
        until("the database is rejected", WAIT_LIMIT, async || {
            Ok(fixture.expect_exit(0, "scan status").await?.contains(why))
        })
        .await?;
        ensure!(registry.ids("team-a/app:0").await? == [LOG4SHELL.id]);
    }

    registry.import(&scanner.database(&[LOG4SHELL, OPENSSL])?, DATABASE_NAME).await?;
    let blobs_served = async || {
        metrics::read(&fixture.cluster.nodes[0], "trow_http_requests_total", &["route=\"blob\"", "GET"]).await
    };
    let (served, began) = (blobs_served().await?, Instant::now());
    registry.until_found(OPENSSL.id, count).await?;
    timing::within(&format!("rescanning {count} images"), began.elapsed(), Duration::from_secs(120))?;
    ensure!(registry.ids("team-a/app:0").await? == [LOG4SHELL.id, OPENSSL.id]);
    ensure!(
        served > 0.0 && blobs_served().await? <= served + 1.0,
        "a blob other than the database was pulled"
    );
    ensure!(scanner.images_read() == count);
    ensure!(fixture.json("scan status").await?["worker"]["error"].is_null());

    let pulled = async || {
        let images = fixture.json("ls team-a/app --all").await?;
        let images = images["images"].as_array().context("images")?;
        anyhow::Ok(images.iter().filter(|image| image["last_pulled_at"].is_string()).count())
    };
    fixture.nodes[0].manifest("team-a/app", "0").await?;
    until("a client's pull is recorded", WAIT_LIMIT, async || Ok(pulled().await? > 0)).await?;
    ensure!(pulled().await? == 1, "a scan counts as a pull");
    eprintln!(
        "peak memory: worker {} bytes, node {}",
        worker.peak_memory()?,
        fixture.cluster.nodes[0].peak_memory()?
    );
    registry.fixture.done()
}
