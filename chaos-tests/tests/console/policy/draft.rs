//! Trying a policy, and setting it.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::webhook::{Decision, Webhook};

use super::{POLICY, document, review, shows};
use crate::fixture::{ConsoleFixture, PASSWORD, STEP};

const SET: &str = "main form button.main";

pub(super) async fn names_what_changes(
    browser: &Browser,
    fixture: &ConsoleFixture,
    webhooks: &[Webhook],
) -> Result<()> {
    fixture.push("tools/migrate", "18", &[1000]).await?;
    // Each node knows only of those that it was asked about.
    for (node, namespace, image) in [
        (0, "shop", "trow.test/tools/migrate:18"),
        (1, "shop", "trow.test/tools/gone:1"),
        (2, "payments", "trow.test/tools/gone:1"),
        (2, "ops", "trow.test/tools/backup:7"),
    ] {
        ensure!(review(&webhooks[node], namespace, "job", image).await? == Decision::Allowed);
    }
    let draft =
        POLICY.replace("tools/**\n", "tools/**\n    require: [exists]\n  - image: trow.test/other/*\n");
    review(&webhooks[1], "ops", "job", "trow.test/other/app:1").await?;

    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;
    browser.press("Admission").await?;
    browser.press("Edit policy").await?;
    ensure!(browser.value("textarea").await? == POLICY);
    let (first, second) = (browser.tab().await?, browser.new_tab().await?);
    browser.switch_to(&second).await?;
    browser.open(&format!("{}policy/try", fixture.url(1))).await?;
    browser.switch_to(&first).await?;

    let wrong = "version: 1\nalow: []\n# </textarea><img src=x>\n";
    browser.fill("textarea", wrong).await?;
    browser.press("Preview").await?;
    shows(browser, "main", &["The preview failed", "line 2"]).await?;
    ensure!(browser.value("textarea").await? == wrong && browser.count("main img").await? == 0);
    browser.fill("textarea", &draft).await?;
    browser.press("Preview again").await?;
    shows(browser, "h1", &["would deny 2 images"]).await?;
    ensure!(
        browser.texts("#stopped tbody th").await? == ["trow.test/tools/backup:7", "trow.test/tools/gone:1"]
    );
    shows(browser, "#stopped", &["payments, shop", "the image was not found"]).await?;
    ensure!(browser.texts("#allowed tbody th").await? == ["trow.test/other/app:1"]);
    ensure!(browser.count("main table").await? == 2 && browser.count(".diff .add").await? == 2);
    browser.check_page("policy-draft").await?;
    ensure!(document(fixture, "policy").await?["document"] == POLICY, "trying has set it");
    browser.click(SET).await?;
    shows(browser, "main", &["set by alice"]).await?;
    ensure!(review(&webhooks[2], "ops", "job", "trow.test/tools/backup:7").await? != Decision::Allowed);

    browser.switch_to(&second).await?;
    let late = POLICY.replace("default: deny", "default: allow");
    browser.fill("textarea", &late).await?;
    browser.click(SET).await?;
    shows(browser, "h1", &["changed by someone else"]).await?;
    ensure!(
        browser.value("textarea").await? == late && document(fixture, "policy").await?["document"] == draft
    );
    browser.switch_to(&first).await
}

pub(super) async fn is_kept_without_a_quorum(browser: &Browser, fixture: &mut ConsoleFixture) -> Result<()> {
    browser.open(&format!("{}policy/try", fixture.url(0))).await?;
    browser.fill("textarea", POLICY).await?;
    fixture.cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    browser.wait_for("#stale", "no quorum since", STEP).await?;
    browser.click(SET).await?;
    shows(browser, "main", &["has not confirmed this policy", "quorum"]).await?;
    ensure!(browser.value("textarea").await? == POLICY);
    browser.screenshot("policy-no-quorum").await?;
    browser.press("Preview again").await?;
    shows(browser, "main", &["This change", "n2 and n3"]).await?;
    for (page, words) in [
        ("policy/", &["trow.test/other/*", "n2 is unreachable"][..]),
        ("images/", &["checkout"]),
        ("disk/", &["is the largest repository", "n2 and n3"]),
        ("cache/", &["n2 and n3"]),
        ("activity/", &["shop/checkout:2.14", "n3 is unreachable"]),
    ] {
        browser.open(&format!("{}{page}", fixture.url(0))).await?;
        shows(browser, "main", words).await?;
        shows(browser, "#stale", &["no quorum since"]).await?;
    }
    Ok(())
}
