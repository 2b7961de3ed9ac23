//! Findings on the repository page, the image page and the page for the whole cluster.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, finding, submit};

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

const MARKUP: &str = "<img src=x onerror=alert(1)><script>document.title='run'</script>";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn findings_are_counted_sorted_and_searched_and_their_markup_stays_text() {
    scenario("console-vulnerabilities", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "scan.enabled = true\n").await?;
    let (console, admin, image) = (fixture.url(0), fixture.admin()?, Artifact::image(&[])?);
    Artifact::image(&[])?.push(&admin, "shop/checkout", "new").await?;
    image.push(&admin, "shop/checkout", "1.0").await?;
    let findings = [finding("CVE-2021-44228", "critical", MARKUP), finding("CVE-2019-1", "low", "Minor")];
    submit(&admin, ("shop/checkout", image.digest), &findings, 3).await?;

    browser.log_in(&console, "bob", PASSWORD).await?;
    browser.open(&format!("{console}images/shop/checkout")).await?;
    let list = browser.text("table.listing").await?;
    ensure!(list.contains("1 critical, 1 low") && list.contains("not scanned"), "{list}");
    browser.press("1.0").await?;
    ensure!(browser.text("#findings tbody tr").await?.contains(MARKUP));
    ensure!(browser.count("#findings img, #findings script").await? == 0);
    browser.check_page("image-vulnerabilities").await?;
    browser.click("#findings thead a").await?;
    browser.wait_for("#findings tbody tr:first-child", "CVE-2019-1", STEP).await?;

    browser.press("CVE-2021-44228").await?;
    browser.wait_for("#affected", "fixed in 2.15.0", STEP).await?;
    ensure!(browser.text("#coverage").await?.contains("Searched 1 of 2 images; 1 is not scanned"));
    browser.press("shop/checkout:1.0").await?;
    browser.wait_for("#findings", MARKUP, STEP).await?;
    browser.open(&format!("{console}images/shop/checkout:new")).await?;
    browser.press("Scan now").await?;
    browser.wait_for("main", "A scan has been requested", STEP).await?;

    browser.log_in(&console, "vera", PASSWORD).await?;
    browser.open(&format!("{console}images/shop/checkout:1.0")).await?;
    ensure!(!browser.text("main").await?.contains("CVE-"), "`view` shows findings without `pull`");
    browser.log_in(&console, "alice", PASSWORD).await?;
    browser.press("Vulnerabilities").await?;
    browser.wait_for("#affected", "1 critical, 1 low", STEP).await?;
    browser.check_page("vulnerabilities").await?;
    fixture.cluster.done();
    Ok(())
}
