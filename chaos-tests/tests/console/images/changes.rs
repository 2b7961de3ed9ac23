//! Deleting tags and images, and pointing a tag back.

use anyhow::{Result, bail, ensure};
use chaos_tests::browser::{Browser, Key};
use chaos_tests::report::scenario;
use serde_json::{Value, json};

use super::shop::{self, Pusher};
use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

/// More than a page has places for the focus.
const TABS_MAX: usize = 60;
const FOCUS: &str =
    "const it = document.activeElement, style = getComputedStyle(it), box = it.getBoundingClientRect();
    return { name: it.name || it.innerText.trim(), isPage: it === document.body,
        isSeen: style.outlineStyle !== 'none' && parseFloat(style.outlineWidth) >= 2
            && box.width > 1 && box.left >= 0 && box.bottom > 0 && box.top < innerHeight }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyboard_alone_leads_from_the_login_to_a_deleted_tag() {
    scenario("console-keyboard", SCENARIO_LIMIT, keyboard()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_is_changed_only_if_it_is_where_the_page_said() {
    scenario("console-changes", SCENARIO_LIMIT, changes()).await;
}

async fn keyboard() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let home = Pusher { client: shop::user(&fixture, 0, "bob"), repo: "home/bob/try" };
    home.image("amd64", "COPY . /", &["1.0", "latest"]).await?;
    browser.open(&format!("{}images/home/bob/try", fixture.url(0))).await?;
    for (field, text) in [("name", "bob"), ("password", PASSWORD)] {
        tab_to(&browser, field).await?;
        browser.keys(text).await?;
    }
    browser.keys(Key::ENTER).await?;
    browser.wait_for("#totals", "2 tags of 1 image.", STEP).await?;

    tab_to(&browser, "1.0").await?;
    home.image("amd64", "COPY more /", &["2.0"]).await?;
    browser.wait_for("#newer", "1 newer image", STEP).await?;
    ensure!(browser.text("#totals").await? == "3 tags of 2 images." && browser.count("tbody tr").await? == 1);
    ensure!(focus(&browser).await? == "1.0", "live figures took the focus away");
    browser.keys(Key::ENTER).await?;
    browser.wait_for("h1", "try:1.0", STEP).await?;

    tab_to(&browser, "Delete the tag 1.0").await?;
    browser.keys(Key::ENTER).await?;
    browser.wait_for(".lede", "The image keeps its tag latest.", STEP).await?;
    tab_to(&browser, "Delete the tag 1.0").await?;
    browser.keys(Key::ENTER).await?;
    browser.wait_for("h1", "The tag 1.0 of home/bob/try was deleted.", STEP).await?;
    let tags: Value = serde_json::from_slice(&home.client.tags(home.repo).await?.body)?;
    ensure!(tags["tags"] == json!(["2.0", "latest"]), "{tags}");
    let deleted = fixture.trow(&["audit", "--type", "image.deleted", "--who", "bob"]).await?;
    ensure!(deleted.contains("home/bob/try:1.0"), "{deleted}");
    fixture.cluster.done();
    Ok(())
}

/// What has the focus, which must be seen.
async fn focus(browser: &Browser) -> Result<Value> {
    let mut focus = browser.run(FOCUS).await?;
    ensure!(focus["isSeen"] == true || focus["isPage"] == true, "the focus is not seen: {focus}");
    Ok(focus["name"].take())
}

async fn tab_to(browser: &Browser, name: &str) -> Result<()> {
    for _ in 0..TABS_MAX {
        if focus(browser).await? == name {
            return Ok(());
        }
        browser.keys(Key::TAB).await?;
    }
    bail!("Tab does not lead to {name}")
}

async fn changes() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let ([old, new, _], admin) = (shop::checkout(&fixture).await?, Pusher::admin(&fixture, "shop/checkout")?);
    let page = |name: &str| format!("{}images/shop/checkout{name}", fixture.url(0));
    let place = async |tag: &str| {
        let (_, image) = shop::ask(&admin.client, &format!("image?name=shop/checkout:{tag}")).await?;
        anyhow::Ok(image["digest"].clone())
    };
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;

    for link in ["Roll back to this image", "Delete the tag 2.14"] {
        browser.open(&page(":2.14?tab=history")).await?;
        browser.press(link).await?;
        let faster = admin.image("amd64", link, &["2.14"]).await?;
        browser.click("main button").await?;
        ensure!(
            browser
                .text(".lede")
                .await?
                .starts_with("shop/checkout:2.14 was changed or deleted by someone else")
        );
        ensure!(place("2.14").await? == json!(faster.digest), "{link} went through");
    }

    browser.open(&page(":2.14?tab=history")).await?;
    browser.click("#moves tr:last-child a[href*='point-back']").await?;
    ensure!(browser.text("h1").await? == "Roll back 2.14 of shop/checkout to 2.14.1?");
    browser.screenshot("point-back").await?;
    browser.press("Roll back 2.14").await?;
    ensure!(
        browser.text(".lede").await?.starts_with("Also tagged 2.14.1.")
            && place("2.14").await? == json!(old.digest)
    );

    ensure!(shop::user(&fixture, 0, "bob").manifest("shop/checkout", "stable").await?.ok());
    browser.open(&page(":stable")).await?;
    browser.press("Delete the image with its 2 tags").await?;
    ensure!(browser.text(".lede").await?.starts_with("Its tags 2.14.2 and stable are also deleted."));
    browser.wait_for("#pulled", "pulled once in the last 7 days, by bob", STEP).await?;
    browser.check_page("delete").await?;
    admin.manifest(new.manifest.clone(), &["prod"]).await?;
    browser.press("Delete the image with its 2 tags").await?;
    ensure!(place("prod").await? == json!(new.digest), "a tag was deleted that the page did not name");
    fixture.trow(&["delete", "shop/checkout:prod"]).await?;
    browser.open(&page(&format!("@{}?do=delete-image", new.digest))).await?;
    browser.press("Delete the image with its 2 tags").await?;
    ensure!(place("stable").await?.is_null() && place("2.14.2").await?.is_null());
    let undo = browser.text(".copy code").await?;
    fixture.trow(&undo.split(' ').skip(1).collect::<Vec<_>>()).await?;
    ensure!(place("stable").await? == json!(new.digest), "`{undo}` does not bring it back");
    fixture.cluster.done();
    Ok(())
}
