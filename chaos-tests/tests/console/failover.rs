//! An open page outlives the node that served it, and an upgrade.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use chaos_tests::binary;
use chaos_tests::browser::Browser;
use chaos_tests::browser::proxy::Proxy;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_page_comes_from_another_node_and_typed_text_stays() {
    scenario("console-failover", SCENARIO_LIMIT, failover()).await;
}

async fn failover() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let mut fixture = ConsoleFixture::start(3, "").await?;
    browser.log_in(&fixture.url(0), "bob", PASSWORD).await?;
    browser.open(&format!("{}you?from=here", fixture.url(0))).await?;
    let began = Instant::now();
    fixture.cluster.nodes[0].kill();
    while browser.url().await?.starts_with(&fixture.url(0)) {
        ensure!(began.elapsed() < STEP, "the page stays with the dead node");
        tokio::time::sleep(STEP / 600).await;
    }
    browser.wait_for("h1", "Logged in as bob", STEP).await?;
    eprintln!("by its own address, another node has the page after {:.1?}", began.elapsed());
    ensure!(browser.url().await?.ends_with("/ui/you?from=here"));

    fixture.cluster.start_all().await?;
    browser.fill("[name=q]", "half a na").await?;
    let serving = serving(&browser).await?;
    fixture.cluster.named(&serving)?.kill();
    browser.wait_for("#said", &format!("{serving} is unreachable. Last updated at "), STEP).await?;
    ensure!(browser.value("[name=q]").await? == "half a na");
    browser.screenshot("node-gone").await?;
    browser.click("#said a").await?;
    ensure!(browser.text("h1").await?.starts_with("Logged in as bob"));

    fixture.cluster.start_all().await?;
    behind_a_proxy(&browser, &mut fixture).await?;
    let console_errors = browser.console_errors().await?;
    ensure!(console_errors.is_empty(), "{console_errors:#?}");
    fixture.cluster.done();
    Ok(())
}

async fn behind_a_proxy(browser: &Browser, fixture: &mut ConsoleFixture) -> Result<()> {
    let proxy = Proxy::start("", &fixture.addresses()).await?;
    browser.log_in(&format!("http://registry.test:{}/ui/", proxy.port), "vera", PASSWORD).await?;
    ensure!(browser.attributes("#facts", "data-others").await? == ["[]"], "the nodes' addresses are named");
    browser.fill("[name=q]", "half a na").await?;
    let (serving, began) = (serving(browser).await?, Instant::now());
    fixture.cluster.named(&serving)?.kill();
    browser.wait_for("h1", &format!("{serving} is unreachable"), STEP).await?;
    eprintln!("behind a proxy, another node says so after {:.1?}", began.elapsed());
    ensure!(browser.text("#said").await?.is_empty() && browser.value("[name=q]").await? == "half a na");
    Ok(())
}

/// The name of the node that answered last.
async fn serving(browser: &Browser) -> Result<String> {
    Ok(browser.text("#answered").await?.split(' ').nth(2).context("the footer names a node")?.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_stays_right_while_a_node_without_a_console_answers_in_turn() {
    scenario("console-upgrade", SCENARIO_LIMIT, upgrade()).await;
}

async fn upgrade() -> Result<()> {
    let (Some(released), Some(browser)) = (binary::released(), Browser::start().await?) else {
        return Ok(());
    };
    let mut cluster = Cluster::start(Plan::of(2).program(released)).await?;
    cluster.nodes[0].kill();
    cluster.nodes[0].command[0] = binary::trow().display().to_string();
    cluster.start_all().await?;
    let token = std::fs::read_to_string(&cluster.admin.token_file)?;
    // The cookie is for the host, whatever the port.
    browser.log_in(&format!("http://{}/ui/", cluster.nodes[0].client), "admin", token.trim()).await?;
    let proxy = Proxy::start("", &[&cluster.nodes[0].client, &cluster.nodes[1].client]).await?;
    browser.open(&format!("http://127.0.0.1:{}/ui/", proxy.port)).await?;
    ensure!(browser.text("#figures").await?.contains("an earlier version on n2"));
    for _ in 0..2 {
        let (before, began) = (browser.text("#answered").await?, Instant::now());
        while browser.text("#answered").await? == before {
            ensure!(began.elapsed() < STEP, "the page is not kept up to date");
            ensure!(browser.text("#said").await?.is_empty() && browser.count(".node").await? == 2);
            tokio::time::sleep(STEP / 300).await;
        }
    }
    ensure!(proxy.passed() >= 5, "the old node was not asked in between");
    ensure!(browser.run("return getComputedStyle(document.querySelector('.node')).display").await? == "grid");
    let console_errors = browser.console_errors().await?;
    ensure!(console_errors.is_empty(), "{console_errors:#?}");
    cluster.done();
    Ok(())
}
