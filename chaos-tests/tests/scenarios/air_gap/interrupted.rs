//! Export and import are killed halfway. A link that stalls after a byte count selects the point, so timing does not matter.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::layout::blobs;
use chaos_tests::link::Link;
use serde_json::json;

use super::sites::{AirGapSite, with_two_sites};

/// Many more than are sent at once, so that halfway some are done and some are not begun.
const LAYERS: u64 = 32;
const SIZE: u64 = 50_000;

/// Kills a command when it has sent `bytes`.
async fn cut_off(site: &AirGapSite, line: &str, bytes: u64) -> Result<()> {
    let link = Link::to(&site.address).await?;
    link.hold_at(bytes);
    let mut process = site
        .command(&format!("{line} --server http://{}", link.address))
        .process_group(chaos_tests::cleanup::group())
        .spawn()?;
    while link.passed() < bytes {
        ensure!(process.try_wait()?.is_none(), "trow {line} ended by itself");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(process.kill().await?)
}

/// Runs a command that must copy some of the blobs, and not all.
async fn goes_on(site: &AirGapSite, line: &str) -> Result<()> {
    let report = site.trow(line).await?;
    ensure!(matches!(report["copied"]["blobs"].as_u64(), Some(1..LAYERS)), "trow {line}: {report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_runs_go_on_and_leave_no_tag_without_content() {
    with_two_sites("air gap, interrupted", async |outside, inside| {
        let (old, new) = (Image::random(&[]), Image::random(&[SIZE; LAYERS as usize]));
        outside.push(&new, "app", "latest").await?;
        inside.push(&old, "app", "latest").await?;

        let counting = Link::to(&outside.address).await?;
        outside.trow(&format!("export app --to whole --server http://{}", counting.address)).await?;
        cut_off(outside, "export app --to stick", counting.passed() * 4 / 5).await?;
        inside.expect_failure("import stick", 1, "is incomplete").await?;
        goes_on(outside, "export app --to stick").await?;

        // As after a power cut within two blobs: the beginning of one is right, that of the other is not.
        let stick = outside.dir.join("stick");
        fs::create_dir(stick.join("trow-unfinished"))?;
        for (digest, _) in &new.blobs[1..=2] {
            fs::remove_file(stick.join("blobs/sha256").join(digest.hex()))?;
            fs::write(stick.join("trow-unfinished").join(digest.hex()), &new.blobs[1].1.bytes()[..1000])?;
        }
        let report = outside.trow("export app --to stick").await?;
        ensure!(report["copied"] == json!({"blobs": 2, "bytes": 2 * SIZE - 1000}), "{report}");
        ensure!(blobs(&stick)? == blobs(&outside.dir.join("whole"))?);

        cut_off(inside, "import stick --overwrite", LAYERS * SIZE / 2).await?;
        inside.has(&old, "app", "latest").await?;
        goes_on(inside, "import stick --overwrite").await?;
        inside.has(&new, "app", "latest").await
    })
    .await;
}
