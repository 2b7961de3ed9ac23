//! The replication page.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::Upstream;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_follows_a_rule_from_stalled_to_finished_and_requires_permission() {
    scenario("console-replication", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let mut old = Upstream::start().await?;
    old.add("shop/checkout", "1.0", &Image::random(&[1000]));
    old.add_manifest("shop/checkout", Some("broken"), Image::random(&[1000]).manifest);
    old.down().await;
    let remote = format!(
        "{{endpoint = 'http://{}', insecure = true, allow_private = true, min_free = '0%'}}",
        old.address
    );
    let fixture = ConsoleFixture::start(1, &format!("remote.old = {remote}\n")).await?;
    let (file, page) = (fixture.cluster.root().join("rules.yaml"), format!("{}replication/", fixture.url(0)));
    std::fs::write(&file, "version: 1\nrules: {move: {mode: migrate, from: old}}")?;
    fixture.trow(&["replication", "set", &file.display().to_string()]).await?;

    browser.log_in(&fixture.url(0), "vera", PASSWORD).await?;
    browser.press("Replication").await?;
    browser.wait_for("#rules", "stalled: ", STEP).await?;
    old.up().await?;
    browser.wait_for("#rules", "the source lacks the blob", STEP).await?;
    browser.check_page("replication").await?;
    fixture.trow(&["replication", "finish", "move", "--force"]).await?;
    browser.wait_for("#rules", "finished", STEP).await?;

    browser.log_in(&fixture.url(0), "bob", PASSWORD).await?;
    browser.open(&page).await?;
    ensure!(browser.count("#rules").await? == 0 && !browser.text("main").await?.contains("shop/checkout"));
    fixture.cluster.done();
    Ok(())
}
