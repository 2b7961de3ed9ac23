//! Scans of cached images, and purges.

use anyhow::{Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, LOG4SHELL, Scanner};
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use reqwest::Method;
use serde_json::Value;
use trow_raft_types::Digest;

use super::fixture::Registry;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_image_is_scanned_after_a_pull_but_not_after_a_lookup_and_a_purge_removes_an_sbom() {
    scenario("scan-cache", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let registry = Registry::start(3).await?;
    let (fixture, scanner) = (&registry.fixture, Scanner::fake(registry.fixture.cluster.root())?);
    for (tag, is_pulled) in [("looked-up", false), ("pulled", true)] {
        Artifact::image(&[])?.publish(&registry.ghcr, "acme/app", tag)?;
        let manifest = fixture.nodes[1].manifest("f/ghcr.io/acme/app", tag).await?;
        let manifest: Value = serde_json::from_slice(&manifest.body)?;
        // Tools also read the config, for its labels.
        for blob in &[&manifest["config"], &manifest["layers"][0]][..=usize::from(is_pulled)] {
            let digest = blob["digest"].as_str().unwrap_or_default().parse()?;
            ensure!(fixture.nodes[2].pull_blob("f/ghcr.io/acme/app", &digest).await?.status == 200);
        }
    }
    let _worker = registry.start_worker(&scanner, &[LOG4SHELL])?;
    registry.until_found(LOG4SHELL.id, 1).await?;
    fixture.expect_output(0, "vulns", "Not scanned: f/ghcr.io/acme/app:looked-up.").await?;
    let status = fixture.json("scan status").await?;
    ensure!(status["watched"] == 1 && status["queue"] == 0, "{status}");

    Artifact::image(&[])?.push(&fixture.nodes[0], "team-a/app", "1").await?;
    fixture.expect_exit(0, "scan image team-a/app:1").await?;
    let (admin, path) = (registry.admin()?, "/-/trow/v1/scan/sbom?name=team-a/app:1");
    let sbom = Digest::sha256(&admin.send(path, admin.request(Method::GET, path)).await?.body).hex();
    let is_stored = || fixture.cluster.nodes.iter().any(|node| node.stored_blobs().contains(&sbom));
    ensure!(is_stored(), "no node stores the SBOM");
    fixture.expect_exit(0, "delete team-a/app:1 --purge").await?;
    until("no node stores the SBOM", WAIT_LIMIT, async || Ok(!is_stored())).await?;
    registry.fixture.done()
}
