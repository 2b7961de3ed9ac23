//! Findings on the repository page, the image page and the page for the whole cluster.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, finding, submit};

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};
use crate::policy::shows;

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
    ensure!(
        browser.texts(".severity").await?.starts_with(&["1 critical".into(), "1 low".into()])
            && list.contains("not scanned"),
        "{list}"
    );
    browser.press("1.0").await?;
    browser.click(".tabs [href*=vulnerabilities]").await?;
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
    browser.open(&format!("{console}images/shop/checkout:new?tab=vulnerabilities")).await?;
    browser.press("Scan now").await?;
    browser.wait_for("main", "A scan has been requested", STEP).await?;

    browser.log_in(&console, "vera", PASSWORD).await?;
    browser.open(&format!("{console}images/shop/checkout:1.0?tab=vulnerabilities")).await?;
    ensure!(!browser.text("main").await?.contains("CVE-"), "`view` shows findings without `pull`");
    browser.log_in(&console, "alice", PASSWORD).await?;
    browser.press("Vulnerabilities").await?;
    browser.wait_for("#affected .critical", "1 critical", STEP).await?;
    browser.check_page("vulnerabilities").await?;
    browser.press("By vulnerability").await?;
    ensure!(browser.text("#by-id tbody tr").await?.contains(MARKUP) && browser.count("main img").await? == 0);
    browser.press("Overview").await?;
    shows(&browser, "#critical", &["1 of 1 scanned image has", "1 more image is not scanned"]).await?;
    fixture.cluster.done();
    Ok(())
}
