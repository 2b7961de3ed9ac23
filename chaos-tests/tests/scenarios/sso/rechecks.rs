//! Access ends when the provider or an administrator says so, and continues while the provider fails.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::issuer::{Behaviour, UserAgent};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use chaos_tests::{require, timing};
use serde_json::json;

use super::fixture::{Registry, run, text, with_bearer_token};

const APP: &str = "team-a/app";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_a_group_or_being_disabled_or_blocked_ends_access() {
    scenario("sso-offboarding", LIMIT, offboarding()).await;
}

async fn offboarding() -> Result<()> {
    let mut registry = Registry::start(3, "").await?;
    let ((trow, login), mut session) = (registry.cli("ann").await?, registry.session("ann").await?);
    let pat = run(&trow, "token create laptop").await?;
    let (login, pat) = (("x", &*login), ("x", &*pat));
    let mut bearers = Vec::new();
    for credentials in [login, pat] {
        bearers
            .push(with_bearer_token(&registry.client(1, credentials), "repository:team-a/app:pull").await?);
    }

    registry.issuer.people(|people| people.put("ann", &["b"]));
    timing::within("leaving a group", registry.until_pull(pat, APP, 403).await?, Duration::from_secs(5))?;
    registry.pull(login, APP, 403).await?;
    registry.issuer.people(|people| people.put("ann", &["a"]));
    registry.until_pull(pat, APP, 200).await?;

    registry.issuer.people(|people| people.accounts.remove("ann"));
    timing::within("being disabled", registry.until_pull(pat, APP, 401).await?, Duration::from_secs(5))?;
    for credentials in [login, pat] {
        ensure!(
            text(&registry.pull(credentials, "public/base", 401).await?)
                .contains(&format!("log in again at {}", registry.console))
        );
    }
    for bearer in &bearers {
        ensure!(bearer.manifest(APP, "v1").await?.status == 401);
    }
    ensure!(!session.has_session().await? && registry.state("ann").await? == "suspended");
    registry
        .fixture
        .expect_output(1, "access test corp:ann@example.com pull team-a/app", "is suspended")
        .await?;

    // A new leader takes over the rechecks.
    let leader = registry.fixture.cluster.leader(WAIT_LIMIT).await?;
    registry.fixture.cluster.nodes[leader].kill();
    registry.fixture.cluster.start_all().await?;
    registry.issuer.people(|people| people.put("ann", &["a"]));
    registry.until_pull(pat, APP, 200).await?;
    ensure!(session.has_session().await? && registry.issuer.people(|people| people.reuses) == 0);

    let began = Instant::now();
    registry.fixture.expect_exit(0, "sso block ann@example.com").await?;
    timing::within("blocking", began.elapsed(), Duration::from_secs(1))?;
    ensure!(UserAgent::new(&registry.console)?.log_in("ann").await?.status == 403);
    for step in ["blocked", "unblocked and logged in"] {
        for credentials in [login, pat] {
            registry.pull(credentials, APP, 401).await?;
        }
        ensure!(
            !session.has_session().await? && bearers[0].manifest(APP, "v1").await?.status == 401,
            "{step}"
        );
        registry.fixture.expect_exit(0, "sso unblock ann@example.com").await?;
        registry.session("ann").await?;
    }
    let actions =
        ["created", "groups-changed", "groups-changed", "suspended", "resumed", "blocked", "unblocked"];
    let found = registry.audit("sso.changed").await?;
    ensure!(found == actions.map(|action| format!("corp:ann@example.com {action}")), "{found:?}");
    registry.fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_or_waits_while_the_provider_is_down() {
    scenario("sso-outage", LIMIT, outage()).await;
}

async fn outage() -> Result<()> {
    let registry = Registry::start(3, "").await?;
    let ((trow, login), mut session) = (registry.cli("alice").await?, registry.session("alice").await?);
    let pat = run(&trow, "token create laptop").await?;
    let warns = async |cause: &str| {
        Ok(registry.fixture.json("cluster status").await?["warnings"].to_string().contains(cause))
    };

    registry.issuer.set_behaviour(Behaviour::Unresponsive);
    let (began, mut slowest, mut rounds) = (Instant::now(), Duration::ZERO, 0);
    while began.elapsed() < Duration::from_secs(require::size(12, 60)) {
        let round = Instant::now();
        for credentials in [("x", &*login), ("x", &*pat), ("lu", "wonderland")] {
            registry.pull(credentials, APP, 200).await?;
        }
        ensure!(session.has_session().await?);
        (slowest, rounds) = (slowest.max(round.elapsed()), rounds + 1);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    timing::within(
        &format!("the slowest of {rounds} rounds of ten requests"),
        slowest,
        Duration::from_secs(1),
    )?;
    until("the status warns", WAIT_LIMIT, async || warns("did not respond").await).await?;

    registry.issuer.set_behaviour(Behaviour::Normal);
    registry.issuer.close_connections();
    for error in [(429, "invalid_grant"), (500, "unknown_error"), (401, "invalid_client")] {
        registry.issuer.people(|people| people.refresh_error = Some(error));
        until("the status names the error", WAIT_LIMIT, async || warns(error.1).await).await?;
        registry.pull(("x", &pat), APP, 200).await?;
    }
    ensure!(registry.audit("sso.changed").await? == ["corp:alice@example.com created"]);

    // Dex responds like this both for a user who has left and while its LDAP server is down.
    registry.issuer.people(|people| people.refresh_error = Some((500, "invalid_request")));
    registry.until_pull(("x", &pat), APP, 401).await?;
    registry.issuer.people(|people| people.refresh_error = None);
    registry.until_pull(("x", &pat), APP, 200).await?;
    until("the warning ends", WAIT_LIMIT, async || Ok(!warns("sso_rechecks_failing").await?)).await?;
    registry.fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_ends_with_the_session_without_a_refresh_token_and_after_the_grace_period_of_an_outage() {
    scenario("sso-expiry", LIMIT, async {
        let mut registry = Registry::start(1, "").await?;
        registry.issuer.people(|people| people.without_refresh_tokens = true);
        let (ann, _) = registry.cli("ann").await?;
        let unchecked = run(&ann, "token create laptop").await?;
        registry.issuer.people(|people| people.without_refresh_tokens = false);
        let (alice, _) = registry.cli("alice").await?;
        let rechecked = run(&alice, "token create laptop").await?;

        // The shorter times apply from the next login and the next recheck. A kill could lose a rotated token.
        let times = [("TROW_AUTH_SESSION_TTL", "3s"), ("TROW_AUTH_SSO_GRACE", "10s")];
        registry.issuer.set_behaviour(Behaviour::Down);
        registry.until_warning("sso_rechecks_failing", Some("")).await?;
        registry.fixture.cluster.nodes[0]
            .env
            .extend(times.map(|(name, value)| (name.to_owned(), value.to_owned())));
        registry.fixture.cluster.nodes[0].kill();
        registry.issuer.set_behaviour(Behaviour::Normal);
        registry.fixture.cluster.start_all().await?;
        registry.until_warning("sso_rechecks_failing", None).await?;

        registry.issuer.people(|people| people.without_refresh_tokens = true);
        registry.session("ann").await?;
        registry.issuer.set_behaviour(Behaviour::Down);
        for (account, token) in [("ann", &unchecked), ("alice", &rechecked)] {
            registry.until_pull(("x", token), APP, 401).await?;
            ensure!(registry.state(account).await? == "expired");
        }
        registry.issuer.people(|people| people.without_refresh_tokens = false);
        registry.issuer.set_behaviour(Behaviour::Normal);
        registry.until_pull(("x", &rechecked), APP, 200).await?;
        registry.pull(("x", &unchecked), APP, 401).await?;
        registry.session("ann").await?;
        registry.pull(("x", &unchecked), APP, 200).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_response_does_not_lose_the_rotated_refresh_token() {
    scenario("sso-late", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let (_, login) = registry.cli("alice").await?;
        registry.issuer.set_behaviour(Behaviour::Delayed(Duration::from_secs(15)));
        until("the status warns", WAIT_LIMIT, async || {
            Ok(registry.fixture.json("cluster status").await?["warnings"]
                .to_string()
                .contains("did not respond"))
        })
        .await?;
        registry.issuer.set_behaviour(Behaviour::Normal);
        registry.issuer.people(|people| people.put("alice", &["b"]));
        registry.until_pull(("x", &login), "team-b/secret", 200).await?;
        ensure!(registry.issuer.people(|people| people.reuses) == 0);
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_covers_every_name_of_a_person_and_an_unverified_address_suspends() {
    scenario("sso-renames", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let change = |account: &str, claim: &str, value| {
            registry.issuer.people(|people| people.accounts.get_mut(account).map(|it| it[claim] = value))
        };
        let is_blocked = async || {
            let response = UserAgent::new(&registry.console)?.log_in("ann").await?;
            anyhow::Ok(response.status == 403 && text(&response).contains("has blocked"))
        };
        let (_, bob) = registry.cli("bob").await?;
        change("bob", "email_verified", json!(false));
        registry.until_pull(("x", &bob), "team-b/secret", 401).await?;

        let (ann, _) = registry.cli("ann").await?;
        run(&ann, "robot create ci --can pull --repos team-a/app").await?;
        change("ann", "email", json!("new@example.com"));
        let (_, login) = registry.cli("ann").await?;
        registry.fixture.expect_output(0, "sso show new@example.com", "robot+team-a+ci").await?;
        registry
            .fixture
            .expect_output(1, "sso block ann@example.com", "also blocked corp:new@example.com")
            .await?;
        registry.pull(("x", &login), APP, 401).await?;
        ensure!(is_blocked().await?);

        registry.set(&registry.policy().replace("corp", "keycloak")).await?;
        ensure!(is_blocked().await?, "renaming the provider lifts the block");
        registry.fixture.expect_exit(0, "sso unblock corp:new@example.com").await?;
        registry.session("ann").await?;
        registry.fixture.done()
    })
    .await;
}
