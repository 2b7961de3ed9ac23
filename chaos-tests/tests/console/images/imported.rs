//! Images that were imported under upstream names.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::layout::Layout;
use chaos_tests::report::scenario;

use crate::fixture::{ConsoleFixture, SCENARIO_LIMIT, STEP};

const STORED: &str = "f/imported_from/docker.io/library/nginx";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrator_sees_an_imported_image_with_its_upstream_name_and_its_pulls() {
    scenario("console-imported", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "upstream.offline = true\n").await?;
    let (layout, _) = Layout::multi(&fixture.cluster.root().join("saved"), "nginx:1")?;
    fixture.trow(&["import", &layout.dir.display().to_string(), "--upstream"]).await?;
    ensure!(fixture.admin()?.manifest("f/docker.io/library/nginx", "1").await?.ok());

    let page = format!("{}images/{STORED}:1?tab=history", fixture.url(0));
    browser.open(&page).await?;
    ensure!(browser.count(".login").await? == 1, "the image is shown without a login");
    browser.log_in(&fixture.url(0), "admin", &fixture.admin_token()?).await?;
    browser.open(&format!("{}images/", fixture.url(0))).await?;
    browser.wait_for("main", STORED, STEP).await?;
    browser.open(&page).await?;
    browser.wait_for("main", "/f/docker.io/library/nginx:1", STEP).await?;
    browser.wait_for("#pullers", "admin", STEP).await?;
    browser.screenshot("image-imported").await?;
    fixture.cluster.done();
    Ok(())
}
