//! Administrators and users find and end all credentials of a person.

use anyhow::{Context, ensure};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::Value;

use super::fixture::{Registry, fails, run, text, with_bearer_token};

const APP: &str = "team-a/app";
const EXPOSED: &str = "robot_secrets_exposed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_warns_until_the_secrets_that_a_blocked_or_suspended_user_received_stop_working() {
    scenario("sso-recipients", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let ((root, _), (ann, _)) = (registry.cli("root").await?, registry.cli("ann").await?);
        registry.fixture.expect_exit(0, "robot create rotated --expires 1d").await?;
        registry.fixture.expect_exit(0, "robot create other --expires 1d").await?;
        run(&root, "robot create created --expires never").await?;
        run(&root, "robot rotate rotated").await?;
        run(&ann, "robot create ci --can pull --repos team-a/app").await?;
        ensure!(registry.warning(EXPOSED).await?.is_none());

        for (command, code) in [("show", 0), ("block", 1)] {
            let output =
                registry.fixture.expect_exit(code, &format!("sso {command} root@example.com")).await?;
            let named = ["created", "rotated", "other"].map(|name| output.contains(&format!("robot+{name}")));
            ensure!(named == [true, true, false], "{output}");
        }
        registry.until_warning(EXPOSED, Some("robot+created and robot+rotated")).await?;
        registry.until_metric("trow_robot_secrets_exposed", 2).await?;
        registry.fixture.expect_exit(0, "robot delete created").await?;
        registry.fixture.expect_exit(0, "robot rotate rotated --overlap 1h").await?;
        registry.until_warning(EXPOSED, Some("1 robot account: robot+rotated")).await?;
        registry.fixture.expect_exit(0, "robot rotate rotated --overlap 0s").await?;
        registry.until_warning(EXPOSED, None).await?;

        registry.issuer.people(|people| people.put("ann", &["staff"]));
        registry.until_warning(EXPOSED, Some("robot+team-a+ci")).await?;
        registry.fixture.expect_exit(0, "sso expire ann@example.com").await?;
        ensure!(registry.warning(EXPOSED).await?.is_some(), "expiring the user hides the secret");
        registry.issuer.people(|people| people.put("ann", &["a"]));
        registry.session("ann").await?;
        registry.until_warning(EXPOSED, None).await?;
        registry.issuer.people(|people| people.accounts.remove("ann"));
        registry.until_warning(EXPOSED, Some("robot+team-a+ci")).await?;
        registry.fixture.expect_output(0, "sso delete ann@example.com", "robot+team-a+ci").await?;
        ensure!(registry.warning(EXPOSED).await?.is_some(), "deleting the user hides the secret");
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_named_in_the_audit_log_and_an_administrator_can_revoke_it() {
    scenario("sso-token-use", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let ((alice, login), (vera, _)) = (registry.cli("alice").await?, registry.cli("vera").await?);
        let (used, unused) =
            (run(&alice, "token create used").await?, run(&alice, "token create unused").await?);
        let with_token = registry.client(1, ("x", &used));
        let bearer = with_bearer_token(&with_token, "repository:team-a/app:pull,push").await?;
        for (tag, client) in
            [("basic", &with_token), ("bearer", &bearer), ("own", &registry.client(1, ("x", &login)))]
        {
            ensure!(Image::random(&[10]).push(client, APP, tag).await?.status == 201);
        }
        let output = registry
            .fixture
            .expect_exit(0, "audit --type image.pushed --actor corp:alice@example.com --output json")
            .await?;
        let records = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let tokens = Vec::from_iter(records.map(|it| it["data"]["token"].as_str().unwrap_or("-").to_owned()));
        ensure!(tokens == ["used", "used", "-"], "{output}");

        until("only the used token has a last use", WAIT_LIMIT, async || {
            let shown = registry.fixture.json("sso show alice@example.com").await?;
            let tokens = shown["tokens"].as_array().context("tokens")?;
            Ok(tokens.iter().all(|it| it["last_used"].is_string() == (it["name"] == "used")))
        })
        .await?;

        fails(&vera, "token revoke used --user alice@example.com", "admin").await?;
        registry.fixture.expect_exit(0, "token revoke used --user alice@example.com").await?;
        for (password, status) in [(&used, 401), (&unused, 200), (&login, 200)] {
            registry.pull(("x", password), APP, status).await?;
        }
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_end_all_their_own_logins_and_nobody_elses() {
    scenario("sso-logout", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let ((_, laptop), (_, colleague)) = (registry.cli("alice").await?, registry.cli("ann").await?);
        let ((alice, _), mut session) = (registry.cli("alice").await?, registry.session("alice").await?);
        let pat = run(&alice, "token create ci").await?;
        run(&alice, "logout --revoke").await?;
        for (password, status) in [(&laptop, 401), (&pat, 200), (&colleague, 200)] {
            registry.pull(("x", password), APP, status).await?;
        }
        ensure!(!session.has_session().await?);

        let ((_, login), mut session) = (registry.cli("alice").await?, registry.session("alice").await?);
        registry.pull(("x", &login), APP, 200).await?;
        ensure!(session.post("logout?everywhere=true", "").await?.status == 303);
        registry.pull(("x", &login), APP, 401).await?;

        let lu = registry.trow("lu")?;
        let log_in = async || {
            anyhow::Ok(
                lu.run_with(&["login", "--user", "lu", "--print"], "wonderland").await?.trim().to_owned(),
            )
        };
        let first = log_in().await?;
        run(&lu, "logout --revoke").await?;
        registry.pull(("x", &first), APP, 401).await?;
        registry.pull(("x", &log_in().await?), APP, 200).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_manages_a_part_of_an_account_can_delete_it_but_cannot_get_its_secret() {
    scenario("sso-partial", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let ((alice, _), (bob, _)) = (registry.cli("alice").await?, registry.cli("bob").await?);
        let secret = run(&alice, "robot create ci --can push --repos team-a/web/**").await?;
        let moved = registry.policy().replace("team-a/release/**", "team-a/web/shop");
        registry.set(&moved.replace("repos: [team-b/**]", "repos: [team-b/**, team-a/web/shop]")).await?;
        for trow in [&alice, &bob] {
            ensure!(run(trow, "robot list").await?.contains("robot+team-a+ci"));
            fails(trow, "robot rotate robot+team-a+ci", "manage").await?;
        }
        ensure!(text(&registry.session("ann").await?.get("teams/team-a").await?).contains("robot+team-a+ci"));
        run(&bob, "robot delete robot+team-a+ci").await?;
        registry.pull(("robot+team-a+ci", &secret), "public/base", 401).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_logins_and_tokens_under_an_earlier_username_are_found_too() {
    scenario("sso-earlier-name", LIMIT, async {
        let registry = Registry::start_with(1, "", "recheck_interval = '1h'").await?;
        let (ann, earlier) = registry.cli("ann").await?;
        let pat = run(&ann, "token create laptop").await?;
        registry
            .issuer
            .people(|people| people.accounts.get_mut("ann").map(|it| it["email"] = "new@example.com".into()));
        run(&registry.cli("ann").await?.0, "logout --revoke").await?;
        registry.pull(("x", &earlier), APP, 401).await?;
        registry.pull(("x", &pat), APP, 200).await?;
        registry.fixture.expect_output(0, "sso show new@example.com", "laptop").await?;
        registry.fixture.expect_exit(0, "token revoke laptop --user new@example.com").await?;
        registry.pull(("x", &pat), APP, 401).await?;
        registry.fixture.done()
    })
    .await;
}
