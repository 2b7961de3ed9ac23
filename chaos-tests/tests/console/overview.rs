//! The overview of a user who is not an administrator.

use anyhow::ensure;
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_overview_drops_the_health_and_the_denials_when_its_user_loses_the_permissions() {
    scenario("console-overview-revoked", SCENARIO_LIMIT, async {
        let Some(browser) = Browser::start().await? else { return Ok(()) };
        let fixture = ConsoleFixture::start(1, "").await?;
        let file = fixture.cluster.root().join("access.yaml");
        let grant = async |permission: &str| {
            std::fs::write(
                &file,
                format!(
                    "version: 1\nrules: [{{who: [alice], cluster: [admin]}}, {{who: [vera], {permission}}}]\n"
                ),
            )?;
            fixture.trow(&["access", "set", &file.display().to_string()]).await
        };
        grant("cluster: [view, audit]").await?;
        browser.log_in(&fixture.url(0), "vera", PASSWORD).await?;
        browser.open(&fixture.url(0)).await?;
        ensure!(browser.count("h1.health, #denials").await? == 2);

        grant("can: [pull], repos: [shop/**]").await?;
        browser.run("const now = Date.now; Date.now = () => now() + 61000").await?;
        browser.wait_for("main:not(:has(#denials)) h1", "Overview", STEP).await?;
        fixture.cluster.done();
        Ok(())
    })
    .await;
}
