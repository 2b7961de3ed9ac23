//! From the error message of a Pod to the image that runs.

use anyhow::{Result, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::browser::Browser;
use chaos_tests::webhook::{Decision, Webhook};
use reqwest::Method;
use serde_json::{Value, json};

use super::{document, review, shows};
use crate::fixture::{ConsoleFixture, PASSWORD};

const CHECKOUT: &str = "trow.test/shop/checkout:2.14";
const MARKUP: &str = "<img src=x onerror=alert(1)>";

pub(super) async fn is_explained(
    browser: &Browser,
    fixture: &ConsoleFixture,
    webhooks: &[Webhook],
) -> Result<()> {
    fixture.push("shop/checkout", "2.14", &[1000]).await?;
    review(&webhooks[0], "dev-ann", MARKUP, MARKUP).await?;
    review(&webhooks[0], "shop", "seed", "trow.test/tools/seed:latest").await?;
    review(&webhooks[2], "payments", "ledger", CHECKOUT).await?;
    let Decision::Denied(message) = review(&webhooks[1], "payments", "ledger", CHECKOUT).await? else {
        bail!("the Pod may run without a digest")
    };
    let data =
        document(fixture, "audit?type=admission.denied&order=newest&n=1").await?["events"][0]["data"].take();
    for (field, value) in [
        ("namespace", "payments"),
        ("object", "Pod ledger"),
        ("container", "app"),
        ("rule", "requireDigest"),
        ("mode", "enforce"),
    ] {
        ensure!(data[field] == value, "{field}: {data}");
    }
    ensure!(data["revision"] == document(fixture, "policy").await?["revision"], "{data}");

    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;
    browser.press("Admission").await?;
    shows(browser, "h1", &["2 workloads were denied"]).await?;
    shows(browser, ".lede", &["The policy is enforced"]).await?;
    shows(browser, "#denied tbody tr", &["payments", "Pod ledger", CHECKOUT, "a digest is required", "2×"])
        .await?;
    shows(browser, "#denied", &[MARKUP, "admitted with a warning"]).await?;
    let pasted = format!(
        "Error from server (Forbidden): admission webhook \"validate.trow.io\" denied the request: {message}"
    );
    browser.fill("[name=image]", &pasted).await?;
    browser.fill("[name=namespace]", "payments").await?;
    browser.press("Check").await?;
    shows(browser, ".answer", &["Denied: a digest is required.", "Line 6", "which is allowed"]).await?;
    let marked = browser.texts("#policy .hit").await?;
    ensure!(marked.len() == 3 && marked[0].contains("trow.test/shop/**"), "{marked:?}");
    shows(browser, "main", &["set by admin"]).await?;
    ensure!(browser.count("main img").await? == 0);
    browser.check_page("policy").await?;
    let pinned = browser.text(".answer .copy code").await?;
    ensure!(pinned.starts_with(&format!("{CHECKOUT}@sha256:")), "{pinned}");
    ensure!(review(&webhooks[1], "payments", "ledger", &pinned).await? == Decision::Allowed);
    Ok(())
}

pub(super) async fn tells_users_no_more_than_they_may_pull(
    browser: &Browser,
    fixture: &ConsoleFixture,
) -> Result<()> {
    fixture.push("shop/release/ledger", "1", &[1000]).await?;
    let secret = "trow.test/shop/release/ledger:1";
    let explain = async |authorization: &str, question: Value| -> Result<(u16, Value)> {
        let headers = Vec::from_iter((!authorization.is_empty()).then_some(("authorization", authorization)));
        let response =
            fixture.ask(Method::POST, "/-/trow/v1/policy/explain", &headers, &question.to_string()).await?;
        Ok((response.status, serde_json::from_slice(&response.body)?))
    };
    let bob = format!("Basic {}", BASE64_STANDARD.encode(format!("bob:{PASSWORD}")));
    let guessed = format!("{secret}@sha256:{}", "0".repeat(64));
    let (status, response) =
        explain(&bob, json!({ "images": [CHECKOUT, secret, guessed], "resolve": true })).await?;
    let decisions = &response["decisions"];
    ensure!(
        status == 200 && decisions[0]["resolved"].is_string() && decisions[1]["resolved"].is_null(),
        "{response}"
    );
    ensure!(
        decisions[2]["verdict"] == "allow" && decisions[2]["unchecked"] == json!(["exists"]),
        "{response}"
    );
    ensure!(explain("", json!({ "images": [CHECKOUT] })).await?.0 == 401);
    ensure!(explain(&bob, json!({ "seen": true })).await?.0 == 403);
    ensure!(explain(&bob, json!({ "images": [CHECKOUT], "document": "version: 1" })).await?.0 == 403);

    browser.press("alice").await?;
    browser.press("Log out").await?;
    browser.log_in(&fixture.url(0), "bob", PASSWORD).await?;
    browser.open(&format!("{}policy/?image={CHECKOUT}", fixture.url(0))).await?;
    shows(browser, ".answer", &["Line 6", "which is allowed"]).await?;
    ensure!(browser.count("#policy, #denied, main .button").await? == 0, "bob sees more than the question");
    browser.open(&format!("{}policy/try", fixture.url(0))).await?;
    ensure!(browser.count("textarea").await? == 0);
    browser.press("bob").await?;
    browser.press("Log out").await
}
