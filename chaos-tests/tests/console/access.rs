//! The access page, and the editors of the access and retention policies.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT};
use crate::policy::shows;

const APPLY: &str = "main form button.main";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrator_reviews_access_and_previews_both_policies_before_applying_them() {
    scenario("console-access", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    for (repo, tag) in [("shop/api", "pr-17"), ("shop/api", "2.14.1"), ("shop/web", "pr-4")] {
        fixture.push(repo, tag, &[300_000]).await?;
    }
    fixture.trow(&["robot", "create", "ci", "--expires", "3d", "--group", "release"]).await?;
    fixture.trow(&["robot", "create", "production", "--expires", "365d"]).await?;
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;

    browser.press("Access").await?;
    browser.fill("[name=repo]", "shop/api").await?;
    browser.press("Check").await?;
    ensure!(browser.texts("#grantees tbody th").await? == ["bob", "alice", "admin"]);
    shows(
        &browser,
        "main",
        &["1 robot account expires within 14 days", "robot+production", "soon", "History"],
    )
    .await?;
    browser.check_page("access").await?;

    browser.press("Edit policy").await?;
    let policy = browser.value("textarea").await?;
    browser.fill("textarea", &policy.replace("[alice]", "[nobody]")).await?;
    browser.click(APPLY).await?;
    shows(&browser, "main", &["was not applied", "locked out"]).await?;
    browser.fill("textarea", &policy.replace("[bob]", "[group:release]")).await?;
    browser.press("Preview again").await?;
    shows(&browser, "#removed", &["bob", "pull, push", "shop/api and shop/web"]).await?;
    shows(&browser, "#added", &["robot+ci"]).await?;
    browser.check_page("access-preview").await?;
    fixture.trow(&["access", "test", "bob", "push", "shop/api"]).await?;
    browser.click(APPLY).await?;
    fixture.trow(&["access", "test", "robot+ci", "push", "shop/api"]).await?;
    browser.press("Access").await?;
    ensure!(browser.count("#history tbody tr").await? == 2);
    browser.click("#history a").await?;
    shows(&browser, "main", &["Set by alice", "group:release"]).await?;

    browser.press("Storage").await?;
    browser.press("Retention policy and quotas").await?;
    browser.press("Create policy").await?;
    let retention = "version: 1\nmode: delete\ndelete:\n  - { repos: [shop/**], tags: [pr-*] }\nkeep:\n  - { tags: [v.*] }\n\
                     limits:\n  - { repos: [shop/**], size: 2MiB }\n";
    browser.fill("textarea", retention).await?;
    browser.press("Preview").await?;
    ensure!(browser.texts("#due tbody th").await? == ["shop/api:pr-17", "shop/web:pr-4"]);
    shows(&browser, "main", &["would delete 2", "of 2.0 MiB", "v.*"]).await?;
    browser.check_page("retention-preview").await?;
    ensure!(fixture.trow(&["retention", "get"]).await?.contains("no retention policy"));
    browser.click(APPLY).await?;
    browser.press("View policy").await?;
    shows(&browser, "main", &["mode: delete", "alice"]).await?;
    browser.check_page("retention").await?;
    fixture.cluster.done();
    Ok(())
}
