//! The OIDC provider rotates its keys, becomes unreachable, and sends invalid responses.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::issuer::{Algorithm, Behaviour, Issuer, Key, now};
use chaos_tests::report::scenario;
use chaos_tests::wait::until;
use chaos_tests::{metrics, require};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::fixture::{LIMIT, OidcFixture, WAIT_LIMIT};

const DAY: u64 = 24 * 3600;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_counts_at_once_for_one_fetch_and_a_withdrawn_one_ends() {
    if require::tools(&["openssl"]) {
        scenario("issuer-keys", LIMIT, keys_change()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_good_keys_outlast_html_and_an_outage_of_a_day_but_not_of_a_week() {
    if require::tools(&["openssl"]) {
        scenario("issuer-outage", LIMIT, outage()).await;
    }
}

async fn keys_change() -> Result<()> {
    let fixture = OidcFixture::start(Plan::of(3)).await?;
    let (issuer, asked) = (&fixture.issuer, fixture.issuer.key_requests());
    let old = issuer.token(json!({}));
    fixture.expect_status(&old, 200, "").await?;
    ensure!(issuer.key_requests() == asked, "a pull with a known key asked the issuer");

    issuer.add_key(Algorithm::Es256)?;
    let new = issuer.token(json!({}));
    try_join_all((0..10).map(|_| fixture.expect_status(&new, 200, ""))).await?;
    fixture.expect_status(&old, 200, "").await?;
    for _ in 0..5 {
        let foreign = Key::new(Algorithm::Es256)?.sign(&issuer.claims(json!({})));
        fixture.expect_status(&foreign, 401, "does not publish").await?;
    }
    let fetches = issuer.key_requests() - asked;
    ensure!(fetches == 3, "three nodes fetched {fetches} times within a minute");

    // A change of the document spares the wait for the next hour.
    issuer.withdraw_old_keys();
    fixture.set(&issuer.entry(), 0).await?;
    fixture.until("trow_issuer_keys", |keys| keys == 1.0).await?;
    fixture.expect_status(&old, 401, "does not publish").await?;
    fixture.expect_status(&new, 200, "").await?;

    let elsewhere = Issuer::with(Algorithm::Es256).await?;
    let with_keys = elsewhere.entry().replace(" }", &format!(", keys: {} }}", elsewhere.key_set()));
    fixture.set(&with_keys, 0).await?;
    fixture.expect_status(&elsewhere.token(json!({})), 200, "").await?;
    fixture.expect_status(&new, 401, "unknown issuer").await?;
    ensure!(elsewhere.requests() == 0, "an issuer whose keys are in the document was asked");
    fixture.cluster.done();
    Ok(())
}

async fn outage() -> Result<()> {
    let mut fixture = OidcFixture::start(Plan::of(3)).await?;
    let token = fixture.issuer.token(json!({}));
    let unknown = Key::new(Algorithm::Es256)?.sign(&fixture.issuer.claims(json!({})));
    html(&fixture, &token, &unknown).await?;

    fixture.issuer.set_behaviour(Behaviour::Down);
    ensure!(fixture.set(&fixture.issuer.entry(), 0).await?.contains("is unreachable"), "no warning");
    restart_with(&mut fixture, 1, |file| aged(file, DAY)).await?;
    fixture.expect_status(&token, 200, "").await?;
    fixture.expect_status(&unknown, 503, "try again").await?;
    let age = metrics::read(&fixture.cluster.nodes[1], "trow_issuer_keys_age_seconds", &[]).await?;
    ensure!(age >= DAY as f64, "keys of yesterday are {age} s old");

    restart_with(&mut fixture, 1, |file| aged(file, 7 * DAY)).await?;
    restart_with(&mut fixture, 2, |file| Ok(file[..file.len() / 2].to_owned())).await?;
    for (node, status) in [(0, 200), (1, 503), (2, 503)] {
        let response = fixture.pull(node, &token).await?;
        ensure!(response.status == status, "node {node} with good, old and damaged keys in turn: {response}");
    }
    let (lines, file) = (fixture.logged(2, "is corrupt")?, fixture.key_file(2)?.display().to_string());
    ensure!(matches!(&lines[..], [line] if line.contains(&file)), "of a damaged file the log says {lines:?}");

    // Nodes try again by themselves.
    fixture.issuer.set_behaviour(Behaviour::Normal);
    fixture.until("trow_issuer_keys", |keys| keys == 1.0).await?;
    fixture.expect_status(&token, 200, "").await?;
    fixture.cluster.done();
    Ok(())
}

async fn html(fixture: &OidcFixture, token: &str, unknown: &str) -> Result<()> {
    let stranger = Issuer::with(Algorithm::Es256).await?;
    stranger.set_behaviour(Behaviour::Html);
    let said = fixture.set(&stranger.entry(), 1).await?;
    ensure!(said.contains(&stranger.url) && said.contains("returned HTML"), "a new issuer's HTML");

    fixture.issuer.set_behaviour(Behaviour::Html);
    std::fs::remove_file(fixture.key_file(0)?)?;
    let said = fixture.set(&fixture.issuer.entry(), 0).await?;
    ensure!(
        said.contains("returned HTML") && said.contains("cached keys are valid"),
        "a known issuer's HTML"
    );
    fixture.expect_status(unknown, 503, "try again").await?;
    fixture.expect_status(token, 200, "").await?;
    fixture.until("trow_issuer_fetch_failures_total", |failures| failures >= 2.0).await?;
    for node in 0..3 {
        let lines = fixture.logged(node, "returned HTML")?;
        ensure!(matches!(&lines[..], [line] if line.contains(&fixture.issuer.url)), "the log says {lines:?}");
    }
    until("the file is back", WAIT_LIMIT, async || fixture.key_file(0).map(|_| true)).await?;
    ensure!(fixture.logged(0, "is missing")?.len() == 1, "a file that vanished is not one line of the log");
    Ok(())
}

/// Kills a node, changes the text of its file of keys, and starts it again.
async fn restart_with(
    fixture: &mut OidcFixture,
    node: usize,
    change: impl Fn(&str) -> Result<String>,
) -> Result<()> {
    fixture.cluster.nodes[node].kill();
    let file = fixture.key_file(node)?;
    std::fs::write(&file, change(&std::fs::read_to_string(&file)?)?)?;
    fixture.cluster.nodes[node].start()?;
    fixture.cluster.nodes[node].ready(WAIT_LIMIT).await
}

fn aged(file: &str, seconds: u64) -> Result<String> {
    let mut stored: Value = serde_json::from_str(file)?;
    stored["fetched_at"] = json!(now() - seconds);
    Ok(stored.to_string())
}
