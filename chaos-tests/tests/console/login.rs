//! Logging in and out, over plain HTTP, and what each visitor is shown.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use serde_json::json;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_visitor_gets_the_pages_of_their_rights_also_over_plain_http() {
    scenario("console-login", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let host = fixture.cluster.nodes[0].client.replace("127.0.0.1", "registry.test");
    let console = format!("http://{host}/ui/");
    browser.open(&format!("http://{host}/")).await?;
    ensure!(
        browser.url().await? == format!("{console}images/") && browser.texts("nav a").await? == ["Images"]
    );
    ensure!(browser.run("return isSecureContext").await? == false);

    browser.open(&format!("{console}you?a=b%26c")).await?;
    browser.send_login("bob", "a wrong one").await?;
    ensure!(browser.text("[role=alert]").await? == "Login failed: invalid credentials.");
    browser.check_page("login").await?;
    browser.send_login("bob", PASSWORD).await?;
    ensure!(browser.url().await? == format!("{console}you?a=b%26c"), "the login does not lead back");
    you(&browser, &host).await?;
    browser.open(&format!("{console}activity/")).await?;
    ensure!(browser.text("h1").await? == "bob does not have permission to read the audit log.");
    browser.check_page("not-allowed").await?;

    browser.log_in(&console, "vera", PASSWORD).await?;
    ensure!(
        browser.texts("nav a").await? == ["Overview", "Images", "Cache", "Admission", "Cluster", "Storage"]
    );
    browser.press("Cluster").await?;
    let main = browser.text("main").await?;
    ensure!(!main.contains("Drain or remove a node") && !main.contains("Recent activity"), "{main}");
    browser.open(&format!("{console}nodes")).await?;
    ensure!(browser.text("h1").await? == "vera does not have permission to administer the cluster.");
    ensure!(
        !fixture.trow(&["audit", "--type", "access.denied"]).await?.contains("vera"),
        "a page asked for too much"
    );

    the_login_ends(&browser, &fixture, &console).await?;
    browser.press("vera").await?;
    browser.press("Log out").await?;
    ensure!(browser.cookies().await?.is_empty() && browser.text("h1").await?.starts_with("Log in"));
    without_a_script(&browser, &console).await?;
    fixture.cluster.done();
    Ok(())
}

async fn you(browser: &Browser, host: &str) -> Result<()> {
    ensure!(browser.texts("nav a").await? == ["Overview", "Images", "Admission"]);
    let rights = browser.texts("tbody tr").await?;
    let expected = [
        "pull\tpublic/**\trules[0]",
        "push and delete\thome/bob/**\trules[1]",
        "push\tshop/**, except shop/release/**\trules[2]",
    ];
    ensure!(rights == expected, "{rights:?}");
    let cookie = browser.cookies().await?.remove(0);
    let kept = ["path", "httpOnly", "sameSite", "secure"].map(|field| cookie[field].clone());
    ensure!(kept == [json!("/ui"), json!(true), json!("Lax"), json!(false)], "{kept:?}");
    browser.check_page("you").await?;
    browser.click(".copy button").await?;
    ensure!(browser.clipboard().await? == format!("docker login -u bob {host}"));
    Ok(())
}

async fn the_login_ends(browser: &Browser, fixture: &ConsoleFixture, console: &str) -> Result<()> {
    let draft = "version: 1\ndefault: deny\n";
    browser.open(&format!("{console}policy/try")).await?;
    browser.fill("textarea", draft).await?;
    fixture.trow(&["access", "log-out"]).await?;
    browser.wait_for("#said", "Your session has ended", STEP).await?;
    ensure!(browser.value("textarea").await? == draft);
    // Whoever does not see the notice sends the form.
    browser.click("main form[method=post] button").await?;
    ensure!(browser.text("[role=alert]").await? == "Your session has ended, so nothing was changed.");
    ensure!(browser.value("textarea").await? == draft);
    browser.send_login("vera", PASSWORD).await?;
    ensure!(browser.url().await?.contains("/ui/policy/try") && browser.value("textarea").await? == draft);
    Ok(())
}

async fn without_a_script(browser: &Browser, console: &str) -> Result<()> {
    browser.devtools("Emulation.setScriptExecutionDisabled", json!({ "value": true })).await?;
    browser.log_in(console, "alice", PASSWORD).await?;
    ensure!(browser.text("h1").await? == "Each image is on only one disk: add 2 nodes.");
    ensure!(browser.text("#answered").await?.ends_with(" UTC"), "the script ran");
    browser.press("alice").await?;
    ensure!(browser.count(".copy button:not([hidden])").await? == 0, "a button that cannot work is shown");
    browser.press("Log out").await?;
    ensure!(browser.cookies().await?.is_empty());
    Ok(())
}
