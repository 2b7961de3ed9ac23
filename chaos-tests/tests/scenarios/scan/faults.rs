//! A scanner that hangs or fails, and processes that die.

use anyhow::{Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::scan::{Artifact, LOG4SHELL, Scanner};
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use futures::future::try_join_all;
use rustix::process::Signal;

use super::fixture::Registry;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_ignore_a_hung_worker_and_all_scans_finish_after_it_and_the_leader_die() {
    scenario("scan-faults", 2 * LIMIT, kills()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_that_fails_or_kills_the_worker_does_not_block_the_others() {
    scenario("scan-failures", LIMIT, failures()).await;
}

async fn kills() -> Result<()> {
    let (mut registry, (scans, pushes)) = (Registry::start(3).await?, require::size((30, 40), (200, 1000)));
    let scanner = Scanner::fake(registry.fixture.cluster.root())?;
    let mut worker = registry.start_worker(&scanner, &[LOG4SHELL])?;
    let nodes = registry.fixture.nodes.clone();
    Artifact::image(&[])?.push(&nodes[0], "team-a/app", "0").await?;
    registry.until_found(LOG4SHELL.id, 1).await?;

    scanner.hang(true)?;
    for tag in 1..scans {
        Artifact::image(&[])?.push(&nodes[tag % 3], "team-a/app", &tag.to_string()).await?;
    }
    registry.fixture.expect_output(1, "scan image team-a/app:1 --timeout 1s", "no scan result").await?;
    registry
        .fixture
        .expect_output(
            0,
            "vulns CVE-2021-44228",
            &format!("Searched 1 of {scans} images; {} are not scanned", scans - 1),
        )
        .await?;
    // These have no tag, and are therefore not scanned.
    let clients = (0..4).map(async |client| {
        for round in 0..pushes / 4 {
            let (image, node) = (Image::random(&[1000]), &nodes[(client + round) % 3]);
            ensure!(image.push(node, "team-a/other", &image.digest.to_string()).await?.ok());
            ensure!(node.manifest("team-a/other", &image.digest.to_string()).await?.ok());
            ensure!(node.pull_blob("team-a/other", &image.blobs[1].0).await?.status == 200);
        }
        Ok(())
    });
    try_join_all(clients).await?;

    scanner.hang(false)?;
    let results = async |registry: &Registry| {
        anyhow::Ok(registry.fixture.json("scan status").await?["results"].as_u64())
    };
    until("the worker continues", WAIT_LIMIT, async || Ok(results(&registry).await? > Some(2))).await?;
    let leader = registry.fixture.cluster.leader(WAIT_LIMIT).await?;
    registry.fixture.cluster.nodes[leader].kill();
    worker.kill();
    worker.start()?;
    registry.fixture.cluster.start_all().await?;
    let took = registry.until_found(LOG4SHELL.id, scans).await?;
    eprintln!("{scans} scans finished {took:.1?} after the restart");
    let status = registry.fixture.json("scan status").await?;
    ensure!(status["queue"] == 0 && status["failed"] == 0, "{status}");
    registry.fixture.done()
}

async fn failures() -> Result<()> {
    let registry = Registry::start(1).await?;
    let (fixture, scanner) = (&registry.fixture, Scanner::fake(registry.fixture.cluster.root())?);
    Artifact::image(&[])?.push(&fixture.nodes[0], "team-a/app", "good").await?;
    Artifact::image(&[("file", b"broken")])?.push(&fixture.nodes[0], "team-a/app", "bad").await?;
    let mut worker = registry.start_worker(&scanner, &[LOG4SHELL])?;
    registry.until_found(LOG4SHELL.id, 1).await?;
    fixture.expect_output(0, "ls team-a/app", "scan failed").await?;
    fixture.expect_output(0, "vulns", "Not scanned: team-a/app:bad.").await?;
    fixture.expect_output(1, "scan image team-a/app:bad", "FATAL <b>unreadable</b>").await?;

    // An eviction sends SIGTERM, and deletes the worker's disk.
    Artifact::image(&[("file", b"endless")])?.push(&fixture.nodes[0], "team-a/app", "heavy").await?;
    for eviction in 1..=2 {
        until("the worker scans the image", WAIT_LIMIT, async || Ok(scanner.is_stuck())).await?;
        worker.signal(Signal::TERM);
        ensure!(
            worker.wait(WAIT_LIMIT)?.is_some_and(|status| status.success()),
            "SIGTERM does not end the worker"
        );
        scanner.forget_everything()?;
        Artifact::image(&[])?.push(&fixture.nodes[0], "team-a/app", &eviction.to_string()).await?;
        worker.start()?;
        registry.until_found(LOG4SHELL.id, 1 + eviction).await?;
    }
    fixture.expect_output(0, "scan status", "the worker stopped 2 times").await?;
    ensure!(!scanner.is_stuck());

    std::fs::remove_file(worker.data_dir.join("trow-scan/cache/java-db/trivy-java.db"))?;
    std::fs::write(worker.data_dir.join("trow-scan/cache/db/trivy.db"), "{")?;
    // The fake scanner gets stuck only once for each disk.
    std::fs::write(worker.data_dir.join("trow-scan/stuck"), "")?;
    ensure!(registry.ids("team-a/app:heavy").await? == [LOG4SHELL.id], "a request does not retry the scan");

    scanner.require_layers()?;
    fixture
        .expect_output(0, "scan image team-a/app:good --recreate", "1 critical (only the SBOM was matched)")
        .await?;
    registry.fixture.done()
}
