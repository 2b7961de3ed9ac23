//! A repository with 10,000 tags, or 100,000 at full size.

use std::time::Instant;

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use chaos_tests::require;
use serde_json::{Value, json};

use super::shop::{Pusher, each, get};
use crate::fixture::{ConsoleFixture, SCENARIO_LIMIT};

const IMAGES: usize = 1000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_tags_are_paged_newest_first_without_a_gap_or_a_repeat() {
    scenario("console-many-tags", SCENARIO_LIMIT, run()).await;
}

/// The number in the tags of the image that is pushed at this turn. Neither order of names is that of time.
fn number(turn: usize) -> usize {
    turn * 37 % IMAGES
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let ci = Pusher::admin(&fixture, "public/preview")?;
    let mut manifest = ci.image("amd64", "COPY . /", &[]).await?.manifest;
    let tags_each = require::size(10, 100);
    for turn in 0..IMAGES {
        let tags: Vec<String> = (0..tags_each).map(|tag| format!("pr-{}-{tag}", number(turn))).collect();
        manifest["annotations"] = json!({ "turn": turn.to_string() });
        ci.manifest(manifest.clone(), &tags.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    for what in ["first", "again"] {
        let began = Instant::now();
        get(&ci.client, "images?repo=public/preview").await?;
        eprintln!("the first page, {what}: {:?}", began.elapsed());
    }

    browser.open(&format!("{}images/public/preview", fixture.url(0))).await?;
    ensure!(browser.text("#totals").await? == format!("{tags_each},000 tags of 1,000 images."));
    browser.screenshot("repository-many-tags").await?;
    let mut seen = browser.texts("tbody .tags .tag:first-child").await?;
    while browser.count("a[rel=next]").await? == 1 && seen.len() <= IMAGES {
        // What is pushed meanwhile moves no row to another page.
        if seen.len() == 500 {
            ci.image("amd64", "COPY later /", &["later"]).await?;
        }
        browser.press("Older").await?;
        seen.extend(browser.texts("tbody .tags .tag:first-child").await?);
    }
    let pushed: Vec<String> = (0..IMAGES).rev().map(|turn| format!("pr-{}-0", number(turn))).collect();
    ensure!(seen == pushed, "{seen:?}");
    browser.press("First page").await?;
    ensure!(browser.text("tbody .tags").await? == "later");

    // A whole name comes first, although more than a page of tags begin with it.
    ci.manifest(manifest, &["pr-9"]).await?;
    ensure!(get(&ci.client, "search?q=public/preview:pr-9").await?["tags"][0] == "public/preview:pr-9");
    browser.fill("[name=tag]", "pr-99").await?;
    browser.fill("[name=order]", "name").await?;
    browser.press("Filter").await?;
    let expected: Vec<String> =
        [99].into_iter().chain(990..1000).map(|number| format!("pr-{number}-0")).collect();
    ensure!(browser.texts("tbody .tags .tag:first-child").await? == expected);

    let (mut names, mut route) =
        (Vec::new(), "images?repo=public/preview&order=name&tag=*-7&n=300".to_owned());
    for _ in 0..4 {
        let page = get(&ci.client, &route).await?;
        names.extend(
            each(&page["images"], "tags").as_array().into_iter().flatten().map(|tags| tags[0].clone()),
        );
        route = format!(
            "images?repo=public/preview&order=name&tag=*-7&n=300&after={}",
            page["next"].as_str().unwrap_or("x")
        );
    }
    ensure!(names == (0..IMAGES).map(|number| json!(format!("pr-{number}-7"))).collect::<Vec<Value>>());
    fixture.cluster.done();
    Ok(())
}
