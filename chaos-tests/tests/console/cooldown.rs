//! Cooldowns and approvals on the cache page.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use chaos_tests::scan::Artifact;
use chaos_tests::upstream::Upstream;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

const REASON: &str = "<b>fixes</b> CVE-1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrator_approves_an_image_in_cooldown_and_revokes_that() {
    scenario("console-cooldown", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let upstream = Upstream::start().await?;
    Artifact::image(&[])?.publish(&upstream, "acme/app", "1")?;
    let fixture = ConsoleFixture::start(1, &upstream.settings("ghcr.io")).await?;
    let (policy, cache) = (fixture.cluster.root().join("policy.yaml"), format!("{}cache/", fixture.url(0)));
    std::fs::write(&policy, "version: 1\ndefault: allow\nminimumReleaseAge: 3d\n")?;
    fixture.trow(&["policy", "set", &policy.display().to_string()]).await?;
    let is_served = async || anyhow::Ok(fixture.admin()?.manifest("f/ghcr.io/acme/app", "1").await?.ok());
    ensure!(!is_served().await?);

    browser.log_in(&fixture.url(0), "vera", PASSWORD).await?;
    browser.open(&cache).await?;
    ensure!(
        browser.text("#cooldowns").await?.contains("acme/app:1") && browser.count("#cooldowns a").await? == 0
    );
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;
    browser.open(&cache).await?;
    browser.check_page("cooldowns").await?;
    browser.press("Approve").await?;
    browser.fill("input[name=reason]", REASON).await?;
    browser.press("Approve").await?;
    browser.wait_for("#approvals", REASON, STEP).await?;
    ensure!(is_served().await?);
    browser.press("Revoke").await?;
    browser.wait_for("main", "Images", STEP).await?;
    ensure!(browser.count("#approvals").await? == 0 && !is_served().await?);
    fixture.cluster.done();
    Ok(())
}
