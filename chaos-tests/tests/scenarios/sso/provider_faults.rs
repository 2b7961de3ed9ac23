//! A mistake or a limit at the provider locks nobody out, or is reported if it does.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::issuer::{Behaviour, now};
use chaos_tests::metrics;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use rustix::process::Signal;
use serde_json::json;

use super::fixture::{Registry, policy};

const APP: &str = "team-a/app";

/// Logs in the users `u0`, `u1` and so on.
async fn log_in(registry: &Registry, count: usize) -> Result<()> {
    for name in (0..count).map(|at| format!("u{at}")) {
        registry.issuer.people(|people| people.put(&name, &["a"]));
        registry.session(&name).await?;
    }
    Ok(())
}

async fn suspensions(registry: &Registry) -> Result<usize> {
    Ok(registry.audit("sso.changed").await?.iter().filter(|it| it.ends_with(" suspended")).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_client_suspends_nobody_and_a_mass_suspension_is_reported() {
    scenario("sso-mass-suspension", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        log_in(&registry, 6).await?;
        // Auth0 responds like this to a wrong client secret.
        registry.issuer.people(|people| people.refresh_error = Some((401, "access_denied")));
        registry.until_warning("sso_rechecks_failing", Some("6 single sign-on users")).await?;
        ensure!(suspensions(&registry).await? == 0);

        registry.issuer.people(|people| (people.refresh_error = None, people.accounts.remove("u0")));
        registry.until_warning("sso_rechecks_failing", None).await?;
        ensure!(
            suspensions(&registry).await? == 1 && registry.warning("sso_users_suspended").await?.is_none()
        );

        registry.issuer.people(|people| people.refresh_error = Some((400, "invalid_grant")));
        registry.until_warning("sso_users_suspended", Some("were suspended together")).await?;
        let node = &registry.fixture.cluster.nodes[0];
        ensure!(metrics::read(node, "trow_sso_users_mass_suspended", &[]).await? >= 4.0);
        registry.issuer.people(|people| people.refresh_error = None);
        registry.until_warning("sso_users_suspended", None).await?;
        registry.until_metric("trow_sso_users_mass_suspended", 0).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_leaver_is_suspended_under_a_rate_limit() {
    scenario("sso-rate-limit", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        log_in(&registry, 20).await?;
        registry.issuer.people(|people| {
            people.refreshes_per_second = Some(3);
            (0..20).step_by(2).for_each(|at| drop(people.accounts.remove(&format!("u{at}"))));
        });
        until("all leavers are suspended", WAIT_LIMIT, async || Ok(suspensions(&registry).await? == 10))
            .await?;
        for at in (1..20).step_by(2) {
            ensure!(registry.state(&format!("u{at}")).await? == "active");
        }
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_and_long_lived_id_tokens_work_up_to_the_limit_for_claims() {
    scenario("sso-id-tokens", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let join = |team: &str, count: usize| {
            let more =
                Vec::from_iter((0..count).map(|at| format!("cn=group-{at:04},ou=groups,dc=example,dc=com")));
            let groups = Vec::from_iter(more.iter().map(String::as_str).chain([team]));
            registry.issuer.people(|people| people.put("ann", &groups));
        };
        registry.issuer.people(|people| people.forged.insert("exp".to_owned(), json!(now() + 7 * 86_400)));
        join("a", 300);
        let (_, login) = registry.cli("ann").await?;
        registry.pull(("x", &login), APP, 200).await?;
        join("b", 300);
        registry.until_pull(("x", &login), APP, 403).await?;
        join("b", 3000);
        registry.until_pull(("x", &login), "team-b/secret", 401).await?;
        ensure!(registry.state("ann").await? == "suspended");
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_restart_finishes_the_running_rechecks() {
    scenario("sso-restart", LIMIT, async {
        let mut registry = Registry::start(1, "").await?;
        log_in(&registry, 4).await?;
        registry.issuer.set_behaviour(Behaviour::Delayed(Duration::from_secs(3)));
        registry.until_rechecks(2).await?;
        let node = &mut registry.fixture.cluster.nodes[0];
        node.signal(Signal::TERM);
        ensure!(tokio::task::block_in_place(|| node.wait(WAIT_LIMIT))?.is_some_and(|it| it.success()));
        registry.issuer.set_behaviour(Behaviour::Normal);
        registry.fixture.cluster.start_all().await?;
        registry.until_rechecks(8).await?;
        ensure!(registry.issuer.people(|people| people.reuses) == 0 && suspensions(&registry).await? == 0);
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_omitted_username_is_reported_and_changing_its_claim_causes_a_warning() {
    scenario("sso-username", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let with = |login| policy(&registry.issuer, &registry.console, login);
        registry
            .issuer
            .people(|people| (people.needs_userinfo, people.not_in_userinfo) = (true, vec!["email"]));
        registry.set(&with("userinfo: true")).await?;
        let (_, login) = registry.cli("ann").await?;
        registry.until_warning("sso_rechecks_failing", Some("email")).await?;
        registry.pull(("x", &login), APP, 200).await?;

        let output = registry.set(&with("userinfo: true, username: sub")).await?;
        ensure!(output.contains("`login.username` changes"), "{output}");
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_retry_after_for_one_user_does_not_stop_the_rechecks_of_others() {
    scenario("sso-throttled-user", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        log_in(&registry, 3).await?;
        registry.issuer.people(|people| people.throttled = Some("u0".to_owned()));
        registry.until_warning("sso_rechecks_failing", Some("429")).await?;
        registry.issuer.people(|people| people.accounts.remove("u2"));
        until("the leaver is suspended", WAIT_LIMIT, async || Ok(registry.state("u2").await? == "suspended"))
            .await?;
        ensure!(registry.warning("sso_rechecks_failing").await?.is_some_and(|it| it.contains("of 1 single")));
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_during_slow_rechecks_use_no_refresh_token_twice() {
    scenario("sso-concurrent-logins", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let (_, login) = registry.cli("ann").await?;
        registry.issuer.set_behaviour(Behaviour::Delayed(Duration::from_secs(1)));
        for _ in 0..4 {
            registry.session("ann").await?;
        }
        // The browser gives up after the provider has issued the tokens.
        let _ = tokio::time::timeout(Duration::from_millis(3500), registry.session("ann")).await;
        registry.until_rechecks(4).await?;
        registry.pull(("x", &login), APP, 200).await?;
        ensure!(registry.issuer.people(|people| people.reuses) == 0);
        registry.fixture.done()
    })
    .await;
}
