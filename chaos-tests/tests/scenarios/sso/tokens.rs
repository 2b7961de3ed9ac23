//! Personal access tokens: their limits, and their secrets in logs and backups.

use std::path::Path;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::issuer::{CLIENT_SECRET, UserAgent};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use reqwest::Method;

use super::fixture::{Registry, fails, request, run, text, with_bearer_token};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_has_a_part_of_its_owners_permissions_until_it_expires_or_is_revoked() {
    scenario("sso-tokens", LIMIT, limits()).await;
}

async fn limits() -> Result<()> {
    let registry = Registry::start(3, "").await?;
    let (alice, login) = registry.cli("alice").await?;
    let narrow =
        run(&alice, "token create narrow --expires 1d --can pull --repos team-a/app,team-b/**").await?;
    let response = registry.pull(("lu", &narrow), "team-a/app", 200).await?;
    ensure!(
        response.header("warning").is_some_and(|it| it.contains("token narrow expires at")),
        "{response:?}"
    );
    registry.pull(("admin", &narrow), "team-a/app", 401).await?;
    registry.pull(("x", &narrow), "team-b/secret", 403).await?;
    registry
        .pull(("x", &narrow.replace(&narrow[narrow.len() - 8..], "00000000")), "public/base", 401)
        .await?;
    let pushed = Image::random(&[10]).push(&registry.client(1, ("x", &narrow)), "team-a/app", "v2").await?;
    ensure!(pushed.status == 403 && text(&pushed).contains("it allows pull on team-a/app"), "{pushed}");

    // A login token that is exchanged for it keeps its limits.
    let holder = registry.trow("holder")?;
    let exchanged = holder.run_with(&["login", "--user", "x", "--print"], &narrow).await?.trim().to_owned();
    fails(&holder, "token create more", "requires a single sign-on session").await?;
    ensure!(run(&holder, "whoami").await?.contains("limited to"));
    for password in [&narrow, &exchanged] {
        let response =
            UserAgent::new(&registry.console)?.post("login", &format!("name=x&password={password}")).await?;
        ensure!(
            response.status == 403 && text(&response).contains("cannot open the console"),
            "{}",
            response.status
        );
    }

    for (arguments, cause) in [
        ("narrow", "already have"),
        ("a --expires 2y", "at most 365"),
        ("a --expires never", "at most 365"),
        ("a --can manage", "expected pull"),
        ("a --repos <user>/**", "placeholder"),
    ] {
        fails(&alice, &format!("token create {arguments}"), cause).await?;
    }
    let brief = run(&alice, "token create brief --expires 2s").await?;
    registry.until_pull(("x", &brief), "team-a/app", 401).await?;
    ensure!(run(&alice, "token list").await?.contains("(expired)"));

    registry.fixture.expect_exit(0, "access revoke-sessions").await?;
    registry.pull(("x", &login), "team-a/app", 401).await?;
    let bearer = with_bearer_token(&registry.client(2, ("x", &narrow)), "repository:team-a/app:pull").await?;
    ensure!(bearer.manifest("team-a/app", "v1").await?.status == 200);
    let mut session = registry.session("alice").await?;
    ensure!(text(&session.post("you?do=revoke&name=narrow", "").await?).contains("Revoked the token narrow"));
    registry.pull(("x", &narrow), "team-a/app", 401).await?;
    ensure!(bearer.manifest("team-a/app", "v1").await?.status == 401);

    let from_console =
        session.post_for("you?do=create", "name=web&can=push,delete&repos=team-a/**", "trow_pat_").await?;
    let deleted =
        request(&registry.client(1, ("x", &from_console)), Method::DELETE, "/v2/team-a/app/manifests/v1", "")
            .await?;
    ensure!(deleted.status == 202, "{deleted}");
    let found = registry.audit("token.changed").await?;
    ensure!(
        found
            == ["created", "created", "revoked", "created"].map(|it| format!("corp:alice@example.com {it}")),
        "{found:?}"
    );
    registry.fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_survive_a_restore_and_no_file_contains_a_secret() {
    scenario("sso-secrets", LIMIT, secrets()).await;
}

async fn secrets() -> Result<()> {
    let (mut old, mut new) = tokio::try_join!(Registry::start(1, ""), TestCluster::start(Plan::of(1)))?;
    let (alice, login) = old.cli("alice").await?;
    let (pat, robot) = (
        run(&alice, "token create laptop").await?,
        run(&alice, "robot create ci --can pull --repos team-a/app").await?,
    );
    let accounts = [("x", &*pat), ("robot+team-a+ci", &*robot)];
    for credentials in accounts {
        old.pull(credentials, "team-a/app", 200).await?;
    }
    // A secret that is pasted as the username must not be recorded either.
    old.pull((&pat, "wrong"), "team-a/app", 401).await?;
    until("a recheck", WAIT_LIMIT, async || Ok(old.issuer.people(|people| people.issued.len()) > 2)).await?;
    let backups = old.fixture.cluster.root().join("backups");
    old.fixture.expect_exit(0, &format!("backup {}", backups.display())).await?;
    std::fs::write(
        old.fixture.cluster.root().join("audit.json"),
        old.fixture.expect_exit(0, "audit --output json").await?,
    )?;
    let mut secrets = old.issuer.people(|people| people.issued.clone());
    secrets.extend([CLIENT_SECRET, &pat, &robot, &login].map(str::to_owned));
    ensure!(
        files_with(old.fixture.cluster.root(), "corp:alice@example.com")?
            .iter()
            .any(|file| file.contains("backups")),
        "the search finds nothing"
    );
    for secret in secrets {
        let found = files_with(old.fixture.cluster.root(), &secret)?;
        ensure!(found.is_empty(), "{secret} is in {found:?}");
    }

    new.expect_exit(0, &format!("restore {}", backups.display())).await?;
    new.cluster.healthy(WAIT_LIMIT).await?;
    std::mem::replace(&mut old.fixture, new).done()?;
    for (credentials, status) in accounts.into_iter().zip([401, 200]) {
        old.pull(credentials, "team-a/app", status).await?;
    }
    old.pull(("x", &login), "team-a/app", 401).await?;
    ensure!(old.state("alice").await? == "expired");
    old.fixture.done()
}

fn files_with(dir: &Path, text: &str) -> Result<Vec<String>> {
    let output = std::process::Command::new("grep")
        .args(["--recursive", "--files-with-matches", "--fixed-strings", "--", text])
        .arg(dir)
        .output()?;
    Ok(String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect())
}
