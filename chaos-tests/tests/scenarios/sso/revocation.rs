//! What was revoked at the provider stays revoked: after a new login, a recovery and a restore.

use std::time::Duration;

use anyhow::{Context, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::issuer::Behaviour;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};

use super::fixture::{Registry, policy, run};

const APP: &str = "team-a/app";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_login_does_not_return_with_the_next_one() {
    scenario("sso-revoked-login", LIMIT, async {
        // With the longer interval, the next login comes before any recheck.
        for interval in ["2s", "1h"] {
            let registry = Registry::start_with(1, "", &format!("recheck_interval = '{interval}'")).await?;
            let ((trow, laptop), mut session) =
                (registry.cli("alice").await?, registry.session("alice").await?);
            let pat = run(&trow, "token create ci").await?;
            registry.pull(("x", &laptop), APP, 200).await.context("a second login ends the first")?;

            registry.issuer.people(|people| people.sign_out("alice"));
            if interval == "2s" {
                registry.until_pull(("x", &laptop), APP, 401).await?;
            }
            let (_, desktop) = registry.cli("alice").await?;
            for (password, status) in [(&laptop, 401), (&desktop, 200), (&pat, 200)] {
                registry.pull(("x", password), APP, status).await.context(interval)?;
            }
            ensure!(!session.has_session().await?);
            registry.fixture.done()?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rechecks_continue_after_a_recovery() {
    scenario("sso-recovery", LIMIT, async {
        let mut registry = Registry::start(3, "").await?;
        let (ann, login) = registry.cli("ann").await?;
        let pat = run(&ann, "token create laptop").await?;
        // A node that is killed during a recheck would lose the rotated refresh token.
        registry.issuer.set_behaviour(Behaviour::Down);
        registry.until_warning("sso_rechecks_failing", Some("")).await?;
        registry.fixture.cluster.settled(WAIT_LIMIT).await?;
        registry.fixture.cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
        registry.fixture.nodes.truncate(1);
        registry.fixture.expect_exit(0, "recover --lost n2 --lost n3").await?;
        registry.issuer.set_behaviour(Behaviour::Normal);

        registry.until_rechecks(2).await?;
        registry.pull(("x", &pat), APP, 200).await?;
        registry.pull(("x", &login), APP, 401).await?;
        ensure!(registry.warning("sso_users_unchecked").await?.is_none());
        registry.issuer.people(|people| people.accounts.remove("ann"));
        registry.until_pull(("x", &pat), APP, 401).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_no_token_works_before_its_user_logs_in_again() {
    scenario("sso-unchecked", LIMIT, async {
        let (mut registry, mut new) =
            tokio::try_join!(Registry::start(1, ""), TestCluster::start(Plan::of(1)))?;
        let pat = run(&registry.cli("ann").await?.0, "token create laptop").await?;
        run(&registry.cli("bob").await?.0, "robot create ci --can pull --repos team-b/**").await?;
        for kind in ["sso_users_unchecked", "robot_secrets_unchecked"] {
            ensure!(registry.warning(kind).await?.is_none());
        }
        let backups = registry.dir.path().join("backups");
        registry.fixture.expect_exit(0, &format!("backup {}", backups.display())).await?;

        new.expect_exit(0, &format!("restore {}", backups.display())).await?;
        new.cluster.healthy(WAIT_LIMIT).await?;
        std::mem::replace(&mut registry.fixture, new).done()?;
        registry.pull(("x", &pat), APP, 401).await?;
        ensure!(registry.warning("sso_users_unchecked").await?.is_none());
        registry.until_warning("robot_secrets_unchecked", Some("robot+team-b+ci")).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_stops_at_the_maximum_login_age_although_rechecks_succeed() {
    scenario("sso-login-age", LIMIT, async {
        let registry = Registry::start_with(1, "", "recheck_interval = '1s'\nmax_login_age = '8s'").await?;
        let (ann, _) = registry.cli("ann").await?;
        let pat = run(&ann, "token create laptop").await?;
        run(&ann, "robot create ci --can pull --repos team-a/app").await?;
        registry.pull(("x", &pat), APP, 200).await?;
        registry.until_rechecks(2).await?;
        registry.until_pull(("x", &pat), APP, 401).await?;
        ensure!(registry.state("ann").await? == "expired");
        ensure!(registry.warning("robot_secrets_unchecked").await?.is_some());
        registry.session("ann").await?;
        registry.pull(("x", &pat), APP, 200).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_whom_only_userinfo_rejects_is_suspended() {
    scenario("sso-userinfo", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        registry.issuer.people(|people| people.needs_userinfo = true);
        registry.set(&policy(&registry.issuer, &registry.console, "userinfo: true")).await?;
        let (_, login) = registry.cli("ann").await?;
        registry.issuer.people(|people| people.userinfo_error = Some((503, "temporarily_unavailable")));
        registry.until_warning("sso_rechecks_failing", Some("503")).await?;
        registry.pull(("x", &login), APP, 200).await?;
        registry.issuer.people(|people| people.userinfo_error = Some((401, "invalid_token")));
        registry.until_pull(("x", &login), APP, 401).await?;
        ensure!(registry.state("ann").await? == "suspended");
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_is_still_waiting_ends_with_all_others() {
    scenario("sso-waiting-login", LIMIT, async {
        let registry = Registry::start_with(1, "", "recheck_interval = '1h'").await?;
        let (ann, _) = registry.cli("ann").await?;
        registry.issuer.set_behaviour(Behaviour::Delayed(Duration::from_secs(3)));
        // The refresh is the check of the earlier login, which follows the commit of the new one.
        let revoke = async {
            registry.until_rechecks(1).await?;
            run(&ann, "logout --revoke").await
        };
        let (mut session, _) = tokio::try_join!(registry.session("ann"), revoke)?;
        ensure!(!session.has_session().await?);
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_ends_no_other_after_an_odd_error_or_if_the_check_is_off() {
    scenario("sso-earlier-errors", LIMIT, async {
        for (setting, error) in [("", "bad_request"), ("check_earlier_logins = false", "invalid_grant")] {
            let registry =
                Registry::start_with(1, "", &format!("recheck_interval = '1h'\n{setting}")).await?;
            let (_, login) = registry.cli("ann").await?;
            registry.issuer.people(|people| people.refresh_error = Some((400, error)));
            registry.session("ann").await?;
            registry.pull(("x", &login), APP, 200).await.context(error)?;
            registry.fixture.done()?;
        }
        Ok(())
    })
    .await;
}
