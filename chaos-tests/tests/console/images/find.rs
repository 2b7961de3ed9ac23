//! Finding an image and pulling it, without a login and with one.

use anyhow::{Result, ensure};
use chaos_tests::browser::{Browser, Key};
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::tool::Tool;

use super::shop::{self, Pusher, SBOM};
use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_login_only_public_images_are_seen_and_the_copied_name_is_pulled() {
    if require::tools(&["skopeo"]) {
        scenario("console-public", SCENARIO_LIMIT, public()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_finds_an_image_in_four_ways_and_sees_no_button_that_would_be_refused() {
    scenario("console-find", SCENARIO_LIMIT, find()).await;
}

async fn public() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let (console, host) = (fixture.url(0), &fixture.cluster.nodes[0].client);
    browser.log_in(&console, "bob", PASSWORD).await?;
    browser.press("Images").await?;
    browser.wait_for("main", &format!("docker push {host}/home/bob/alpine:3"), STEP).await?;
    browser.screenshot("images-empty").await?;
    browser.press("bob").await?;
    browser.press("Log out").await?;

    let (index, _) = Pusher::admin(&fixture, "public/tools")?.index("1.0", &[]).await?;
    let secret = Pusher::admin(&fixture, "secret/plans")?.image("amd64", "COPY plans /", &["1.0"]).await?;
    browser.open(&console).await?;
    ensure!(browser.texts("tbody a.name").await? == ["public/tools"]);
    for text in ["secret", &secret.digest.to_string(), secret.image_id()] {
        search(&browser, text).await?;
        ensure!(browser.text("h1").await?.starts_with("No results"), "{text} is found");
    }
    for name in ["secret/plans", "secret/plans:1.0", "secret/nothing"] {
        browser.open(&format!("{console}images/{name}")).await?;
        ensure!(browser.count(".login").await? == 1, "{name} does not ask for a login");
    }

    browser.open(&console).await?;
    browser.press("1.0").await?;
    ensure!(browser.count("a[href*='do='], form[method=post], #pullers").await? == 0);
    browser.click("[aria-label='Copy Name']").await?;
    browser.wait_for(".copy button", "Copied", STEP).await?;
    let (name, copy) = (browser.clipboard().await?, fixture.cluster.root().join("pulled"));
    let (from, to) = (format!("docker://{name}"), format!("dir:{}", copy.display()));
    Tool::new("skopeo", fixture.cluster.root())?
        .run(&["copy", "--all", "--src-tls-verify=false", &from, &to])
        .await?;
    ensure!(trow_raft_types::Digest::sha256(&std::fs::read(copy.join("manifest.json"))?) == index.digest);
    fixture.cluster.done();
    Ok(())
}

async fn find() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(3, "").await?;
    let console = fixture.url(1);
    Pusher::admin(&fixture, "public/base")?
        .image("amd64", "RUN apt-get install tini", &["13", "latest"])
        .await?;
    Pusher::admin(&fixture, "secret/checkout")?.image("amd64", "COPY plans /", &["2.14.2"]).await?;
    let [_, index, amd64] = shop::checkout(&fixture).await?;
    browser.log_in(&console, "bob", PASSWORD).await?;
    browser.press("Images").await?;
    ensure!(browser.texts("tbody a.name").await? == ["shop/checkout", "public/base"]);
    browser.check_page("images").await?;
    browser.press("Repository").await?;
    ensure!(browser.texts("tbody a.name").await? == ["public/base", "shop/checkout"]);

    let pasted = format!("{}/shop/checkout:stable", fixture.cluster.nodes[1].client);
    for (text, found) in [
        ("CHECK", "shop/checkout"),
        ("14.2", "shop/checkout:2.14.2"),
        (pasted.as_str(), "shop/checkout:stable"),
        (&index.digest.hex()[..7], "shop/checkout:2.14"),
        (&amd64.digest.to_string(), "shop/checkout:2.14"),
        (&amd64.image_id()[..12], "shop/checkout:2.14"),
    ] {
        search(&browser, text).await?;
        let names = browser.texts("main a.name").await?;
        ensure!(names == [found], "{text} finds {names:?}");
    }
    ensure!(browser.text("main h2").await?.starts_with("Image ID"));
    browser.check_page("search").await?;

    browser.click("main a.name").await?;
    ensure!(browser.text(".lede").await?.starts_with("Also tagged 2.14.2 and stable."));
    ensure!(browser.texts("#steps code").await? == ["ADD rootfs.tar /", "RUN make 2.14.2"]);
    ensure!(browser.texts("#steps td:last-child").await? == ["as in 2.14.1", "new"]);
    // bob may push here, and not delete.
    browser.press("History").await?;
    ensure!(browser.texts("a[href*='do=']").await? == ["Roll back to this image"]);
    browser.press("Details").await?;
    browser.click("#attached a").await?;
    let saved =
        browser.run("return fetch(document.querySelector('a[download]').href).then(it => it.text())").await?;
    ensure!(saved == SBOM, "{saved}");
    browser.screenshot("artifact").await?;
    browser.press("shop/checkout").await?;
    ensure!(browser.texts("tbody .tags").await? == ["2.142.14.2stable", "2.14.1"]);
    browser.check_page("repository").await?;
    browser.open(&format!("{console}images/public/base:13")).await?;
    ensure!(browser.count("a[href*='do=']").await? == 0);
    browser.open(&format!("{console}images/public/base:13?do=delete-tag")).await?;
    ensure!(browser.count("main form").await? == 0 && browser.text("h1").await? == "Permission denied.");

    let policy = fixture.cluster.root().join("policy.yaml");
    let host = &fixture.cluster.nodes[1].client;
    std::fs::write(&policy, format!("version: 1\ndefault: deny\nallow:\n  - image: \"{host}/shop/**\"\n"))?;
    fixture.trow(&["policy", "set", &policy.display().to_string()]).await?;
    ensure!(shop::user(&fixture, 2, "bob").manifest("shop/checkout", "stable").await?.ok());
    browser.log_in(&console, "alice", PASSWORD).await?;
    browser.open(&format!("{console}images/shop/checkout:2.14?tab=history")).await?;
    browser.wait_for("#replicas", "stored on n1, n2 and n3", STEP).await?;
    browser.wait_for("#admission", "Allowed.", STEP).await?;
    ensure!(browser.texts("#pullers tbody th").await? == ["bob"], "{}", browser.text("#pullers").await?);
    browser.check_page("image").await?;
    fixture.cluster.done();
    Ok(())
}

/// Types into the box at the top.
async fn search(browser: &Browser, text: &str) -> Result<()> {
    browser.fill(".find input", text).await?;
    browser.keys(Key::ENTER).await?;
    browser.wait_for("h1", &format!("“{text}”"), STEP).await.map(drop)
}
