//! The single sign-on guide with a real Keycloak: two teams, `trow login`, a token and a team's robot account.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::browser::proxy::Proxy;
use chaos_tests::client::Client;
use chaos_tests::image::Image;
use chaos_tests::keycloak::{CLIENT_SECRET, Keycloak, PASSWORD};
use chaos_tests::report::scenario;
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use chaos_tests::{binary, timing};

use crate::fixture::{ConsoleFixture, STEP};

const GUIDE: &str = include_str!("../../../docs/guides/single-sign-on.md");
const USERS: [(&str, &str); 3] = [("alice", "team-a"), ("bob", "team-b"), ("pat", "platform")];
const RETENTION: &str = "version: 1\nmode: delete\ndelete: [{ repos: [team-a/**], tags: [old] }]\nlimits: [{ repos: [team-a/**], size: 1GiB }, { repos: [team-b/**], size: 2GiB }]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_teams_log_in_with_keycloak_and_lose_access_when_it_says_so() {
    if Keycloak::is_installed() {
        scenario("console-keycloak", Duration::from_secs(840), run()).await;
    }
}

async fn run() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let secret = dir.path().join("client.secret");
    std::fs::write(&secret, CLIENT_SECRET)?;
    let mut fixture = ConsoleFixture::prepare(
        3,
        &format!("[auth.sso]\nclient_secret_file = {secret:?}\nrecheck_interval = '2s'\n"),
    )
    .await?;
    let proxy = Proxy::start("/registry", &fixture.addresses()).await?;
    let console = format!("http://registry.test:{}/registry/ui/", proxy.port);
    let keycloak = Keycloak::start(dir.path(), &format!("{console}callback"), &USERS).await?;
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    fixture.cluster.start_all().await?;
    let policy = GUIDE
        .split("```yaml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .context("a policy in the guide")?;
    let policy = policy
        .replace("https://sso.example.com/realms/corp", &keycloak.issuer())
        .replace("https://trow.example.com/ui/", &console);
    for (command, text) in [("access", &*policy), ("retention", RETENTION)] {
        let file = dir.path().join("policy.yaml");
        std::fs::write(&file, text)?;
        fixture.trow(&[command, "set", &file.display().to_string()]).await?;
    }
    fixture.push("team-b/app", "v1", &[100]).await?;

    let client =
        |secret: &str| fixture.cluster.nodes[1].client().authorized(&format!("Bearer {}", secret.trim()));
    let login = client(&command_line(&browser, &fixture, dir.path()).await?);
    for (repo, tag, status) in
        [("team-a/app", "v1", 201), ("team-a/app", "old", 201), ("team-b/app", "v2", 403)]
    {
        ensure!(Image::random(&[100]).push(&login, repo, tag).await?.status == status, "{repo}");
    }
    let token = client(&personal_token(&browser, &console).await?);
    team_page(&browser, &fixture, &console).await?;

    keycloak.set_member("alice", "team-a", false).await?;
    timing::within("leaving a group", until_status(&token, 403).await?, Duration::from_secs(5))?;
    keycloak.set_member("alice", "team-a", true).await?;
    until_status(&token, 200).await?;
    keycloak.disable("alice").await?;
    timing::within("being disabled", until_status(&token, 401).await?, Duration::from_secs(5))?;
    ensure!(login.manifest("team-a/app", "v1").await?.status == 401);

    administrator(&browser, &console).await?;
    fixture.cluster.done();
    Ok(())
}

async fn until_status(client: &Client, status: u16) -> Result<Duration> {
    until("the status of a pull changes", STEP, async || {
        Ok(client.manifest("team-a/app", "v1").await?.status == status)
    })
    .await
}

async fn sign_in(browser: &Browser, user: &str) -> Result<()> {
    browser.press("Log in with single sign-on").await?;
    browser.fill("#username", user).await?;
    browser.fill("#password", PASSWORD).await?;
    browser.click("#kc-login").await?;
    // Keycloak's own pages are not under test.
    browser.console_errors().await.map(drop)
}

/// Runs `trow login` as alice, and returns the login token.
async fn command_line(browser: &Browser, fixture: &ConsoleFixture, dir: &std::path::Path) -> Result<String> {
    let in_browser = async |address: String| {
        browser.open(&address).await?;
        browser.check_page("login-sso").await?;
        sign_in(browser, "alice").await?;
        ensure!(browser.text("h1").await? == "Log in to the command line as corp:alice@example.com?");
        browser.check_page("cli-login").await?;
        browser.press("Show the code").await?;
        browser.text("#code code").await
    };
    let trow = Tool::new("trow", dir)?.program(&binary::trow()).with_timeout(STEP * 4);
    let output = trow
        .converse(&["login", &fixture.cluster.nodes[0].client, "--print", "--no-docker"], in_browser)
        .await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn personal_token(browser: &Browser, console: &str) -> Result<String> {
    browser.open(&format!("{console}you")).await?;
    browser.fill("input[name=name]", "laptop").await?;
    browser.press("Create token").await?;
    let token = browser.text("#secret code").await?;
    browser.check_page("token-created").await?;
    browser.press("Back to your account").await?;
    ensure!(browser.text("#tokens tbody").await?.contains("pull on **"));
    browser.check_page("you-sso").await?;
    Ok(token)
}

async fn team_page(browser: &Browser, fixture: &ConsoleFixture, console: &str) -> Result<()> {
    browser.press("Teams").await?;
    ensure!(browser.url().await? == format!("{console}teams/team-a"));
    browser.fill("input[name=name]", "ci").await?;
    browser.fill("select[name=can]", "push").await?;
    browser.press("Create account").await?;
    ensure!(browser.text("h1").await? == "Created robot+team-a+ci.");
    let pair = format!("robot+team-a+ci:{}", browser.text("#secret code").await?);
    let robot = fixture.cluster.nodes[2]
        .client()
        .authorized(&format!("Basic {}", base64::Engine::encode(&base64::prelude::BASE64_STANDARD, pair)));
    ensure!(Image::random(&[100]).push(&robot, "team-a/built", "v1").await?.status == 201);
    browser.press("team-a").await?;
    let page = browser.text("main").await?;
    let expected = ["team-a/built", "team-a/app:old", "of 1.0\u{a0}GiB", "robot+team-a+ci"];
    ensure!(expected.iter().all(|text| page.contains(text)) && !page.contains("team-b"), "{page}");
    browser.check_page("team").await?;
    browser.press("Rotate").await?;
    browser.check_page("team-rotate").await
}

async fn administrator(browser: &Browser, console: &str) -> Result<()> {
    browser.open(&format!("{console}access/")).await?;
    browser.devtools("Network.clearBrowserCookies", serde_json::json!({})).await?;
    sign_in(browser, "pat").await?;
    ensure!(
        browser.text("main").await?.contains("corp:alice@example.com received the secret and is suspended")
    );
    browser.press("List and block users").await?;
    browser.check_page("sso-users").await?;
    browser.press("corp:alice@example.com").await?;
    ensure!(browser.text("#claims").await?.contains("/team-a"));
    browser.check_page("sso-user").await?;
    browser.press("Block").await?;
    browser.press("Block").await?;
    ensure!(browser.text("main").await?.contains("The secret of robot+team-a+ci is disabled"));
    Ok(())
}
