//! The cluster page shows the same health as the CLI, and updates without a reload.

use std::time::Instant;

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use reqwest::Method;
use serde_json::Value;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

const WELL: &str = "The cluster is healthy: 3 nodes are up, and every image has 3 replicas.";
const REPAIRING: &str = "n3 is rebuilding its replicas. No action is needed.";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_headline_follows_a_node_that_dies_and_comes_back_empty() {
    scenario("console-repair", SCENARIO_LIMIT, repair()).await;
}

async fn repair() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    // Slowly enough for two polls to see it.
    let settings = "server.hostnames = [\"trow.example.com\"]\nrepair.rate = \"2MiB/s\"";
    let mut fixture = ConsoleFixture::start(3, settings).await?;
    for image in 0..20 {
        fixture.push("shop/checkout", &format!("2.{image}"), &[200_000; 10]).await?;
    }
    fixture.cluster.settled(STEP).await?;
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;
    browser.press("Cluster").await?;
    headline(&browser, WELL).await?;
    same_as_the_command(&fixture, WELL).await?;
    browser.wait_for("#figures", "Fault tolerance\n1 node", STEP).await?;
    ensure!(!browser.text("#figures").await?.contains("Feature level"));
    browser.run("window.isTheSamePage = true").await?;

    fixture.cluster.nodes[2].kill();
    let silent = headline(&browser, "n3 is unreachable: restart it.").await?;
    same_as_the_command(&fixture, &silent).await?;
    ensure!(browser.title().await? == "Degraded · trow.example.com");
    ensure!(browser.text("#todo").await?.contains("Restart n3"));
    ensure!(browser.text("#figures").await?.contains("Fault tolerance\nnone"));
    ensure!(browser.attributes("#copies rect", "width").await? == ["1024", "1024", "0"]);
    ensure!(letters(&fixture).await? == ["h", "h", "m"].map(|letter| letter.repeat(1024)));
    browser.screenshot("cluster-silent").await?;

    std::fs::remove_dir_all(&fixture.cluster.nodes[2].data_dir)?;
    fixture.cluster.nodes[2].start()?;
    headline(&browser, REPAIRING).await?;
    browser.wait_for("#nodes", "replicating", STEP).await?;
    browser.screenshot("cluster-repairing").await?;
    fixture.cluster.settled(STEP * 2).await?;
    headline(&browser, WELL).await?;
    ensure!(browser.run("return window.isTheSamePage").await? == true, "the page was loaded again");

    browser.reload().await?;
    ensure!(browser.text("table.log").await?.contains("n3 joined"));
    browser.check_page("cluster").await?;

    fixture.cluster.nodes[1].kill();
    fixture.cluster.nodes[2].kill();
    headline(&browser, "No quorum, pushes are rejected: n2 and n3 are unreachable.").await?;
    ensure!(browser.text("#stale").await?.starts_with("There has been no quorum since"));
    // A login needs no quorum.
    browser.log_in(&fixture.url(0), "vera", PASSWORD).await?;
    ensure!(browser.text("#answered").await?.ends_with("possibly stale"));
    browser.check_page("no-quorum").await?;
    fixture.cluster.done();
    Ok(())
}

async fn headline(browser: &Browser, words: &str) -> Result<String> {
    let began = Instant::now();
    let said = browser.wait_for("h1", words, STEP).await?;
    eprintln!("after {:.1?}: {said}", began.elapsed());
    Ok(said)
}

async fn same_as_the_command(fixture: &ConsoleFixture, headline: &str) -> Result<()> {
    let said = fixture.trow(&["cluster", "status"]).await?;
    ensure!(said.lines().next() == Some(headline), "the page says {headline:?}, and the command\n{said}");
    let status: Value =
        serde_json::from_str(&fixture.trow(&["cluster", "status", "--output", "json"]).await?)?;
    ensure!(status["verdict"]["headline"] == headline, "{status}");
    Ok(())
}

async fn letters(fixture: &ConsoleFixture) -> Result<Vec<String>> {
    let admin = fixture.admin()?;
    let response = admin.send("partitions", admin.request(Method::GET, "/-/trow/v1/partitions")).await?;
    let partitions: Value = serde_json::from_slice(&response.body)?;
    let nodes = partitions["nodes"].as_array().into_iter().flatten();
    Ok(nodes.map(|node| node["state"].as_str().unwrap_or_default().to_owned()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_says_that_it_waits_for_its_cluster_and_later_one_leaves_by_a_button() {
    scenario("console-members", SCENARIO_LIMIT, members()).await;
}

async fn members() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let mut fixture = ConsoleFixture::prepare(3, "").await?;
    fixture.cluster.nodes[0].start()?;
    let began = Instant::now();
    while fixture.ask(Method::GET, "/ui/", &[], "").await.is_err() {
        ensure!(began.elapsed() < STEP, "n1 does not listen");
        tokio::time::sleep(STEP / 600).await;
    }
    browser.open(&fixture.url(0)).await?;
    ensure!(browser.text("h1").await?.starts_with("This node has not joined a cluster yet"));
    browser.check_page("not-born").await?;

    fixture.cluster.start_all().await?;
    browser.wait_for("header", "Log in", STEP).await?;
    browser.log_in(&fixture.url(0), "admin", &fixture.admin_token()?).await?;
    browser.press("Cluster").await?;
    browser.press("Drain or remove a node").await?;
    browser.check_page("nodes").await?;
    browser.press("Remove n3").await?;
    ensure!(browser.text("main").await?.contains("n3 is reachable, so its replicas are moved first"));
    browser.press("Remove n3").await?;
    headline(&browser, "Each image is on only 2 disks: add 1 node.").await?;

    browser.press("Drain or remove a node").await?;
    browser.press("Drain n2").await?;
    ensure!(browser.text("main").await?.contains("Too few nodes would remain for 3 replicas"));
    browser.check_page("leave").await?;
    browser.press("Drain n2").await?;
    headline(&browser, "Each image is on only one disk: add 2 nodes.").await?;
    browser.reload().await?;
    let lately = browser.text("table.log").await?;
    ensure!(
        lately.contains("n2 started draining by admin") && lately.contains("n3 started draining by admin"),
        "{lately}"
    );
    let trail =
        fixture.trow(&["audit", "--type", "member.changed", "--who", "admin", "--output", "json"]).await?;
    ensure!(
        trail.contains("Chrome") && trail.contains(r#""from":"127.0.0.1""#),
        "the browser is not named: {trail}"
    );
    fixture.cluster.done();
    Ok(())
}
