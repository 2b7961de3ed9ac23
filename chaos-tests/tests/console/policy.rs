//! Why a Pod was denied, and changing the policy: with a quorum and without.

mod denial;
mod draft;

use anyhow::{Context, Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::report::scenario;
use chaos_tests::webhook::{Decision, Webhook};
use reqwest::Method;
use serde_json::{Value, json};

use crate::fixture::{ConsoleFixture, SCENARIO_LIMIT};

const POLICY: &str = "version: 1
default: deny
forbidTags: [latest]
allow:
  - image: trow.test/tools/**
  - image: trow.test/shop/**
    requireDigest: true
    require: [exists]
namespaces:
  - match: [dev-*]
    mode: warn
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_is_explained_and_a_change_is_tried_before_it_is_set() {
    scenario("console-policy", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let mut fixture = ConsoleFixture::prepare(3, "[server]\nhostnames = [\"trow.test\"]\n").await?;
    for node in &mut fixture.cluster.nodes {
        node.env.push(("TROW_WEBHOOK_LISTEN".to_owned(), webhook_address(&node.client)?));
    }
    let mut fixture = fixture.started().await?;
    let file = fixture.cluster.root().join("policy.yaml");
    std::fs::write(&file, POLICY)?;
    fixture.trow(&["policy", "set", &file.display().to_string()]).await?;
    let bundle = fixture.trow(&["webhook", "ca"]).await?;
    let webhook = |client| Webhook::new(&webhook_address(client)?, &bundle);
    let webhooks: Vec<Webhook> = fixture.addresses().into_iter().map(webhook).collect::<Result<_>>()?;

    denial::is_explained(&browser, &fixture, &webhooks).await?;
    denial::tells_users_no_more_than_they_may_pull(&browser, &fixture).await?;
    draft::names_what_changes(&browser, &fixture, &webhooks).await?;
    draft::is_kept_without_a_quorum(&browser, &mut fixture).await?;
    fixture.cluster.done();
    Ok(())
}

/// Returns the address reserved for the webhook of the node with this client address.
pub fn webhook_address(client: &str) -> Result<String> {
    let (host, port) = client.rsplit_once(':').context("an address")?;
    Ok(format!("{host}:{}", port.parse::<u16>()? + 3))
}

/// Sends an admission review for a Pod with one image.
pub async fn review(webhook: &Webhook, namespace: &str, pod: &str, image: &str) -> Result<Decision> {
    let object = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": pod, "namespace": namespace },
        "spec": { "containers": [{ "name": "app", "image": image }] },
    });
    let request = json!({
        "uid": "705ab4f5", "operation": "CREATE", "name": pod, "namespace": namespace, "object": object,
        "kind": { "group": "", "version": "v1", "kind": "Pod" },
        "resource": { "group": "", "version": "v1", "resource": "pods" },
        "userInfo": { "username": "system:serviceaccount:kube-system:replicaset-controller" },
    });
    webhook
        .validate(
            &json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request }),
        )
        .await
}

/// Returns the JSON body of an admin API route.
pub async fn document(fixture: &ConsoleFixture, route: &str) -> Result<Value> {
    let admin = fixture.admin()?;
    let response = admin.send(route, admin.request(Method::GET, &format!("/-/trow/v1/{route}"))).await?;
    ensure!(response.status == 200, "{route}: {response}");
    Ok(serde_json::from_slice(&response.body)?)
}

/// Checks that the element selected by `css` contains all of `words`.
pub async fn shows(browser: &Browser, css: &str, words: &[&str]) -> Result<()> {
    let text = browser.text(css).await?.replace('\u{a0}', " ");
    ensure!(words.iter().all(|words| text.contains(words)), "{css} lacks some of {words:?}:\n{text}");
    Ok(())
}
