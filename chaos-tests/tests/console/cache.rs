//! The cache, disk usage and audit pages.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::{Effect, Rule, Upstream};
use chaos_tests::wait::until;
use reqwest::Method;
use serde_json::Value;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};
use crate::policy::{document, shows};

const APP: &str = "f/up.test/team/app";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cache_disk_and_activity_tell_what_happened_on_all_nodes() {
    scenario("console-cache", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let upstream = Upstream::start().await?;
    let fixture =
        ConsoleFixture::start(3, &format!("{}freshness = \"0s\"\n", upstream.settings("up.test"))).await?;
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;
    browser.press("Cache").await?;
    shows(&browser, "h1", &["The pull-through cache is empty"]).await?;
    savings(&browser, &fixture, &upstream).await?;
    actions(&browser, &fixture, &upstream).await?;
    disk(&browser, &fixture).await?;
    activity(&browser, &fixture).await?;

    browser.press("alice").await?;
    browser.press("Log out").await?;
    browser.log_in(&fixture.url(0), "vera", PASSWORD).await?;
    for (page, table) in [("Cache", "#cached"), ("Storage", "#repos")] {
        browser.press(page).await?;
        ensure!(
            browser.count(table).await? == 1 && browser.count("main button, main a[href*='do=']").await? == 0,
            "{page}"
        );
    }
    fixture.cluster.done();
    Ok(())
}

async fn savings(browser: &Browser, fixture: &ConsoleFixture, upstream: &Upstream) -> Result<()> {
    let image = Image::random(&[1 << 20]);
    upstream.add("team/app", "1", &image);
    upstream.rule(Rule::new(Effect::Header("ratelimit-remaining", "78;w=21600".to_owned())));
    let authorization = format!("Bearer {}", fixture.admin_token()?);
    let clients: Vec<_> =
        fixture.cluster.nodes.iter().map(|node| node.client().authorized(&authorization)).collect();
    for client in &clients {
        ensure!(client.manifest(APP, "1").await?.status == 200);
        for (digest, _) in &image.blobs {
            client.pull_blob(APP, digest).await?;
        }
    }
    let size =
        image.manifest.len() as u64 + image.blobs.iter().map(|(_, content)| content.len()).sum::<u64>();
    let first = async || anyhow::Ok(document(fixture, "cache/registries").await?["registries"][0].take());
    // The state may have the image only after the pulls have ended.
    until("the image is counted", STEP, async || Ok(first().await?["images"] == 1)).await?;
    let registry = first().await?;
    ensure!(registry["fetched_bytes"] == size && registry["given_bytes"] == 3 * size, "{size}: {registry}");
    ensure!(registry["limit"]["left"] == 78 && registry["error"].is_null(), "{registry}");
    browser.reload().await?;
    shows(browser, "main", &["1.0 MiB fetched, 3.0 MiB served.", "78 pulls left", "up.test/team/app:1"])
        .await?;

    upstream.clear_rules();
    upstream.rule(Rule::new(Effect::Response(503)));
    for client in &clients {
        let response = client.manifest(APP, "1").await?;
        ensure!(response.status == 200 && response.stale(), "{response}");
    }
    browser.reload().await?;
    shows(browser, ".lede", &["While up.test was unavailable", "3 pulls succeeded from the cache"]).await?;
    shows(browser, ".todo", &["up.test has been unavailable since", "returned 503"]).await?;
    browser.check_page("cache").await?;
    upstream.clear_rules();
    Ok(())
}

async fn actions(browser: &Browser, fixture: &ConsoleFixture, upstream: &Upstream) -> Result<()> {
    browser.press("Pin").await?;
    ensure!(document(fixture, "cache").await?["pins"][0] == "up.test/team/app:1");
    browser.press("Unpin").await?;
    browser.press("Purge").await?;
    browser.check_page("cache-forget").await?;
    browser.press("Purge").await?;
    ensure!(browser.count("#cached").await? == 0);

    upstream.add("team/other", "2", &Image::random(&[2 << 20]));
    for (image, result) in [
        (MARKUP, "img"),
        ("up.test/team/none:1", "Failed to fetch"),
        ("up.test/team/other:2", "Image cached"),
    ] {
        browser.fill("[name=image]", image).await?;
        browser.press("Fetch").await?;
        browser.wait_for("#result", result, STEP).await?;
        ensure!(browser.count("main img").await? == 0);
        browser.press("Back to the cache").await?;
    }
    shows(browser, "#cached", &["up.test/team/other:2", "2.0 MiB"]).await?;
    ensure!(browser.count(".todo").await? == 0, "the registry answers again");
    Ok(())
}

async fn disk(browser: &Browser, fixture: &ConsoleFixture) -> Result<()> {
    fixture.push("ci/preview", "pr-1", &[2 << 20]).await?;
    fixture.push("ci/preview", "pr-1", &[4 << 20]).await?;
    browser.press("Storage").await?;
    fixture.push("shop/web", "5", &[1 << 20]).await?;
    fixture.cluster.settled(STEP).await?;
    browser.press("Recalculate").await?;
    shows(browser, "h1", &["ci/preview is the largest repository: 6.0 MiB of 7.0 MiB."]).await?;
    shows(browser, "#repos", &["shop/web"]).await?;
    let usage = document(fixture, "usage").await?;
    for node in 0..3 {
        let part = |name: &str| usage["nodes"][node][name].as_u64().unwrap_or_default();
        ensure!(usage["bytes"] == part("pushed"), "{usage}");
        ensure!(
            ["free", "pushed", "cached", "uploads", "other"].map(part).iter().sum::<u64>() == part("total"),
            "{usage}"
        );
    }
    shows(browser, "#spare", &["Untagged images", "2.0 MiB", "Cached images"]).await?;
    browser.check_page("disk").await
}

async fn activity(browser: &Browser, fixture: &ConsoleFixture) -> Result<()> {
    // More than a page, and many in one millisecond.
    let image = Image::random(&[1000]);
    image.push(&fixture.admin()?, "ci/many", "0").await?;
    let tags: Vec<String> = (1..60).map(|tag| format!("tag={tag}")).collect();
    for tags in tags.chunks(10) {
        let reference = format!("{}?{}", image.digest, tags.join("&"));
        ensure!(image.push(&fixture.admin()?, "ci/many", &reference).await?.status == 201);
    }
    let wrong = [("authorization", "Basic Ym9iOndyb25n"), ("user-agent", MARKUP)];
    ensure!(fixture.ask(Method::GET, "/v2/", &wrong, "").await?.status == 401);
    browser.press("Audit").await?;
    shows(browser, "h1", &["63 pushes, 0 deletions and 1 failed login"]).await?;
    shows(browser, "#entries tbody tr", &["bob", "login failed"]).await?;
    ensure!(
        browser.attributes("#entries td[title]", "title").await?[0] == MARKUP
            && browser.count("main img").await? == 0
    );

    browser.fill("[name=repo]", "ci/many").await?;
    browser.press("Filter").await?;
    let mut pushed = browser.texts("#entries td.wrap").await?;
    browser.press("Older").await?;
    pushed.extend(browser.texts("#entries td.wrap").await?);
    let mut expected: Vec<String> = (0..60).map(|tag| format!("ci/many:{tag}")).collect();
    ensure!(pushed.last() == expected.first(), "{pushed:?}");
    pushed.sort();
    expected.sort();
    ensure!(pushed == expected, "{pushed:?}");
    browser.fill("[name=repo]", "No Pattern").await?;
    browser.press("Filter").await?;
    shows(browser, "main", &["repo: expected a pattern"]).await?;

    browser.open(&format!("{}activity/?who=alice", fixture.url(1))).await?;
    shows(browser, "#entries", &["pinned", "unpinned", "purged", "logged in"]).await?;
    browser.check_page("activity").await?;
    let counted = document(fixture, "audit?type=image.pushed&count_by=repository").await?;
    let most: &Value = &counted["counts"][0];
    ensure!(most["key"] == "ci/many" && most["count"] == 60 && counted["complete"] == true, "{counted}");
    Ok(())
}
