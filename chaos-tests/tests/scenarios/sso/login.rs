//! Console logins: through any node, with forged callbacks, and with the quirks of providers.

use anyhow::{Result, ensure};
use chaos_tests::client::Response;
use chaos_tests::issuer::{AUDIENCE, Behaviour, UserAgent};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::LIMIT;
use chaos_tests::wait::until;
use serde_json::json;

use super::fixture::{Registry, policy, run, text};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_logins_succeed_behind_a_round_robin_proxy_also_with_200_groups() {
    scenario("sso-logins", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let guids: Vec<String> = (0..199).map(|number| format!("{number:036}")).collect();
        let many: Vec<&str> = guids.iter().map(String::as_str).chain(["a"]).collect();
        for number in 0..100 {
            let account = format!("user{}", number % 50);
            registry
                .issuer
                .people(|people| people.put(&account, if number % 2 == 0 { &["a"] } else { &many }));
            let mut agent = UserAgent::new(&registry.console)?;
            let response = agent.log_in(&account).await?;
            ensure!(
                response.header("location") == Some("./you") && agent.cookies.len() == 1,
                "login {number}: {response}"
            );
            let page = agent.get("images/team-a/app").await?;
            ensure!(
                page.status == 200 && text(&page).contains(&format!("corp:{account}@example.com")),
                "login {number}"
            );
        }
        ensure!(registry.proxy.passed() >= 300);
        registry
            .fixture
            .expect_output(0, "access explain corp:User1@example.com team-a/app", "groups: team-a")
            .await?;
        registry
            .fixture
            .expect_output(1, "access test corp:user1@example.com pull team-b/secret", "denied")
            .await?;
        ensure!(registry.audit("sso.changed").await?.len() == 50, "only a first login changes a user");
        registry.fixture.done()
    })
    .await;
}

fn rejected(response: &Response, agent: &UserAgent, cause: &str) -> Result<()> {
    let is_rejected = response.status == 403 && text(response).contains(cause) && agent.cookies.is_empty();
    ensure!(
        is_rejected,
        "expected {cause:?}: {} {:?}",
        response.status,
        text(response).split_once("<main").map(|it| it.1.split("</main").next())
    );
    Ok(())
}

async fn is_rejected(registry: &Registry, account: &str, cause: &str) -> Result<Response> {
    let mut agent = UserAgent::new(&registry.console)?;
    let response = agent.log_in(account).await?;
    rejected(&response, &agent, cause).map(|()| response)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_or_replayed_callback_creates_no_session() {
    scenario("sso-callbacks", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let mut agent = UserAgent::new(&registry.console)?;
        for (from, to, cause) in [
            ("state=", "state=x", "not started in this browser"),
            ("iss=", "iss=x", "another provider"),
            ("code=", "code=x", "invalid_grant"),
        ] {
            let callback = agent.authorize("alice").await?.replace(from, to);
            rejected(&agent.get(&callback).await?, &agent, cause)?;
        }
        for (claim, cause) in [
            ("nonce", "nonce"),
            ("iss", "unknown issuer"),
            ("aud", "wrong audience"),
            ("azp", "another client"),
        ] {
            registry.issuer.people(|people| people.forged = [(claim.to_owned(), json!("other"))].into());
            is_rejected(&registry, "alice", cause).await?;
        }
        registry.issuer.people(|people| people.forged.clear());
        registry.fixture.expect_output(0, "sso list", "no single sign-on users").await?;

        // Another person's callback must not log the victim in to that person's account.
        let (callback, mut replay, mut victim) =
            (agent.authorize("alice").await?, agent.clone(), UserAgent::new(&registry.console)?);
        rejected(&victim.get(&callback).await?, &victim, "not started in this browser")?;
        ensure!(agent.get(&callback).await?.status == 303 && agent.has_session().await?);
        rejected(&replay.get(&callback).await?, &replay, "invalid_grant")?;

        let token = registry.issuer.token(json!({ "sub": "alice@example.com", "groups": ["a"] }));
        ensure!(text(&registry.pull(("x", &token), "team-a/app", 401).await?).contains("are not passwords"));
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_belongs_to_one_account_that_the_policy_knows() {
    scenario("sso-names", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let change = |account: &str, claim: &str, value| {
            registry.issuer.people(|people| people.accounts.get_mut(account).map(|it| it[claim] = value))
        };
        registry.issuer.people(|people| people.put("eve", &["<b>guests"]));
        let page = text(&is_rejected(&registry, "eve", "No group or rule").await?);
        ensure!(page.contains("&lt;b&gt;guests"), "the page does not show the claims as text");
        is_rejected(&registry, "nobody", "access_denied").await?;
        change("bob", "email_verified", json!(false));
        is_rejected(&registry, "bob", "no verified").await?;

        let mut alice = registry.session("alice").await?;
        change("ann", "email", json!("Alice@example.com"));
        is_rejected(&registry, "ann", "belongs to another account").await?;
        registry.fixture.expect_output(0, "sso delete corp:alice@example.com", "deleted").await?;
        let mut ann = registry.session("ann").await?;
        ensure!(
            ann.has_session().await? && !alice.has_session().await?,
            "the old session belongs to the new user"
        );

        registry.fixture.expect_exit(0, "sso block alice@example.com").await?;
        change("ann", "email", json!("renamed@example.com"));
        is_rejected(&registry, "ann", "has blocked").await?;

        let (trow, _) = registry.cli("root").await?;
        let token = run(&trow, "token create laptop").await?;
        registry.pull(("x", &token), "team-a/app", 200).await?;
        let warned = registry.set(&registry.policy().replace(AUDIENCE, "another")).await?;
        ensure!(warned.contains("stop working"), "{warned}");
        registry.pull(("x", &token), "team-a/app", 401).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_may_need_userinfo_and_the_secret_in_the_form() {
    scenario("sso-quirks", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        registry.issuer.set_behaviour(Behaviour::Down);
        let response = UserAgent::new(&registry.console)?.get("sso").await?;
        ensure!(response.status == 503 && !text(&response).contains(&registry.issuer.url), "{response}");
        registry.issuer.set_behaviour(Behaviour::Normal);
        registry.issuer.people(|people| (people.needs_userinfo, people.wants_secret_in_form) = (true, true));
        registry
            .set(&policy(&registry.issuer, &registry.console, "userinfo: true, params: { prompt: consent }"))
            .await?;
        let starts = async || {
            let response = UserAgent::new(&registry.console)?.get("sso").await?;
            Ok(response.header("location").is_some_and(|url| url.ends_with("&prompt=consent")))
        };
        until("a login starts", LIMIT, starts).await?;
        let (_, token) = registry.cli("ann").await?;
        registry.pull(("x", &token), "team-a/app", 200).await?;
        registry.issuer.people(|people| people.put("ann", &["b"]));
        registry.until_pull(("x", &token), "team-b/secret", 200).await?;
        registry.fixture.done()
    })
    .await;
}
