//! Teams create, rotate and delete their own robot accounts.

use anyhow::{Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::upstream::{Guard, Upstream};
use chaos_tests::wait::until;
use futures::future::join_all;
use reqwest::Method;

use super::fixture::{Registry, fails, request, run, text, with_bearer_token};

const CI: &str = "robot+team-a+ci";
const APP: &str = "team-a/app";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_reaches_only_the_accounts_and_repositories_of_the_team() {
    scenario("sso-teams", LIMIT, boundaries()).await;
}

async fn boundaries() -> Result<()> {
    let registry = Registry::start(3, "").await?;
    let ((alice, login), (bob, _)) = (registry.cli("alice").await?, registry.cli("bob").await?);
    registry.fixture.expect_exit(0, "robot create ci --expires 1d").await?;
    let secret = run(&alice, "robot create ci --can push --repos team-a/app,team-a/web/**").await?;
    let other = run(&bob, "robot create ci --can pull --repos team-b/**").await?;
    for (repo, status) in [(APP, 201), ("team-a/web/x", 201), ("team-a/other", 403), ("team-b/secret", 403)] {
        ensure!(
            Image::random(&[10]).push(&registry.client(1, (CI, &secret)), repo, "v2").await?.status == status,
            "{repo}"
        );
    }
    registry.pull(("robot+team-b+ci", &other), "team-b/secret", 200).await?;
    registry.pull(("robot+team-b+ci", &secret), "public/base", 401).await?;
    registry.fixture.expect_output(0, "access who-can team-a/app", CI).await?;
    registry
        .fixture
        .expect_output(0, &format!("access test {CI} push team-a/app"), "own permissions")
        .await?;

    for (arguments, cause) in [
        ("create x --can push --repos team-a/**", "does not manage team-a/release/**"),
        ("create x --can pull --repos team-b/secret", "does not manage all of team-b/secret"),
        ("create x --can pull --repos team-*/app", "does not manage all of"),
        ("create x --can pull --repos f/**", "cannot be managed"),
        ("create x --can pull --repos team-a/app --expires never", "at most 365"),
        ("create x --can pull --repos team-a/app --group staff", "cannot be used with"),
        ("create x --expires 1d", "only an administrator"),
        ("create ci --can pull --repos team-a/app", "already exists"),
        ("rotate ci --group staff", "cannot be in a group"),
        ("rotate robot+team-b+ci", "not found"),
        ("delete team-b+ci", "not found"),
    ] {
        fails(&alice, &format!("robot {arguments}"), cause).await?;
    }
    for body in [
        r#"{"can":["manage"],"repos":["team-a/app"]}"#,
        r#"{"can":["pull"],"repos":["team-a/app"],"groups":["staff"]}"#,
    ] {
        ensure!(
            request(&registry.client(0, ("x", &login)), Method::PUT, "/-/trow/v1/robots/x", body)
                .await?
                .status
                == 400,
            "{body}"
        );
    }
    let listed = run(&alice, "robot list").await?;
    ensure!(listed.contains(CI) && listed.lines().count() == 2, "{listed}");

    // A local user of the same team rotates it.
    let lu = registry.trow("lu")?;
    lu.run_with(&["login", "--user", "lu"], "wonderland").await?;
    let bearer = with_bearer_token(&registry.client(2, (CI, &secret)), "repository:team-a/app:pull").await?;
    let second = run(&lu, "robot rotate ci").await?;
    ensure!(bearer.manifest(APP, "v1").await?.status == 200, "the overlap does not apply");
    let third = run(&lu, "robot rotate ci --overlap 0s").await?;
    ensure!(bearer.manifest(APP, "v1").await?.status == 401);
    registry.pull((CI, &second), APP, 401).await?;
    registry.pull((CI, &third), APP, 200).await?;
    ensure!(run(&alice, "robot delete ci").await? == format!("deleted {CI}"));
    registry.pull((CI, &third), APP, 401).await?;
    fails(&alice, "robot delete ci", "you manage no robot account").await?;
    ensure!(
        registry.fixture.json("robot list").await?["robots"][0]["name"] == "robot+ci",
        "the administrator's account is gone"
    );
    let found = registry.audit("robot.changed").await?;
    ensure!(
        found.ends_with(&["rotated", "rotated", "deleted"].map(|action| format!("{CI} {action}"))),
        "{found:?}"
    );
    registry.fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_outlives_its_creator_but_not_the_rule_for_its_repositories() {
    scenario("sso-departures", LIMIT, departures()).await;
}

async fn departures() -> Result<()> {
    let registry = Registry::start(1, "").await?;
    let ((alice, _), mut ann) = (registry.cli("alice").await?, registry.session("ann").await?);
    let secret = run(&alice, "robot create ci --can pull --repos team-a/app").await?;
    let page = text(&ann.get("teams/team-a").await?);
    ensure!(
        page.contains(CI)
            && page.contains("images/team-a/app")
            && !page.contains("Rotate the secret of")
            && !page.contains("team-b")
    );

    registry.issuer.people(|people| people.put("alice", &["staff"]));
    until("the page asks for a rotation", WAIT_LIMIT, async || {
        Ok(text(&ann.get("teams/team-a").await?).contains("no longer manages"))
    })
    .await?;
    registry.fixture.expect_output(0, "sso show alice@example.com", CI).await?;
    registry.fixture.expect_output(1, "sso block alice@example.com", CI).await?;
    registry.pull((CI, &secret), APP, 200).await?;
    let rotate = format!("teams/team-a?do=rotate&account={}", CI.replace('+', "%2B"));
    ann.post_for(&rotate, "overlap=24h", "trow_robot_").await?;
    ensure!(text(&ann.get("teams/team-a").await?).contains("received the previous secret and is blocked"));
    let secret = ann.post_for(&rotate, "overlap=0s", "trow_robot_").await?;
    ensure!(!text(&ann.get("teams/team-a").await?).contains("Rotate the secret of"));

    ensure!(!registry.set(&registry.policy().replace("team-b/**", "team-c/**")).await?.contains(CI));
    let output = registry.set(&registry.policy().replace("groups: a }", "groups: c }")).await?;
    ensure!(output.contains("change managers") && output.contains(CI), "{output}");
    let output = registry
        .set(&registry.policy().replace("[manage], repos: [team-a", "[push], repos: [team-a"))
        .await?;
    ensure!(output.contains("lose their access") && output.contains(CI), "{output}");
    registry.pull((CI, &secret), APP, 403).await?;
    registry.fixture.expect_output(0, "robot list", "has no access").await?;
    registry.set(&registry.policy()).await?;
    registry.pull((CI, &secret), APP, 200).await?;
    registry.fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_cannot_exceed_the_limit_of_a_scope() {
    scenario("sso-scope-limit", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let create = async |number: usize| {
            let (client, body) = (
                registry.client(number % 3, ("lu", "wonderland")),
                format!(r#"{{"can":["pull"],"repos":["team-a/{number}"]}}"#),
            );
            request(&client, Method::PUT, &format!("/-/trow/v1/robots/ci{number}"), &body)
                .await
                .map(|it| it.status)
        };
        let mut statuses = Vec::new();
        for first in (0..105).step_by(7) {
            statuses.extend(
                join_all((first..first + 7).map(create)).await.into_iter().collect::<Result<Vec<_>>>()?,
            );
        }
        statuses.sort_unstable();
        ensure!(statuses == [[200; 100].as_slice(), &[409; 5]].concat(), "{statuses:?}");
        registry.fixture.expect_exit(0, "robot create ci --can pull --repos team-b/x").await?;
        registry.fixture.expect_exit(0, "robot delete team-a+ci0").await?;
        ensure!(create(200).await? == 200);
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outside_its_patterns_a_token_or_an_account_cannot_pull_from_a_private_upstream() {
    scenario("sso-upstreams", LIMIT, async {
        let (upstream, dir) = (Upstream::start().await?, tempfile::tempdir()?);
        let image = Image::random(&[100]);
        upstream.add("a/b", "v1", &image);
        upstream.guard(Some(Guard::Basic { user: "u".into(), password: "p".into() }));
        // This repository lists the same layers, but does not have them.
        upstream.add_manifest("a/other", Some("v1"), image.manifest.clone());
        let logins = dir.path().join("config.json");
        std::fs::write(&logins, r#"{"auths":{"quay.io":{"username":"u","password":"p"}}}"#)?;
        let registry =
            Registry::start(1, &format!("upstream.auth_file = {logins:?}\n{}", upstream.settings("quay.io")))
                .await?;
        registry
            .set(&(registry.policy() + "  - { who: [group:team-a], can: [pull], repos: [f/**] }\n"))
            .await?;
        let (alice, _) = registry.cli("alice").await?;
        for (user, arguments, status) in [
            ("x", "token create wide", 200),
            ("x", "token create narrow --repos team-a/**", 403),
            (CI, "robot create ci --can pull --repos team-a/app", 403),
        ] {
            registry.pull((user, &run(&alice, arguments).await?), "f/quay.io/a/b", status).await?;
        }

        let layer = format!("blobs/{}", image.blobs[1].0);
        for (name, status) in [("b", 200), ("other", 404)] {
            let repo = format!("f/quay.io/a/{name}");
            let token = run(&alice, &format!("token create {name} --repos {repo}")).await?;
            registry.pull(("x", &token), &repo, 200).await?;
            let client = registry.client(0, ("x", &token));
            let response = request(&client, Method::GET, &format!("/v2/{repo}/{layer}"), "").await?;
            ensure!(response.status == status, "{repo}: {response}");
        }
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_lets_scoped_accounts_pull_shared_images_while_their_scope_is_managed() {
    scenario("sso-shared", LIMIT, async {
        let registry = Registry::start(3, "[auth]\nanonymous_pull = false").await?;
        let ((alice, _), (bob, _)) = (registry.cli("alice").await?, registry.cli("bob").await?);
        let a = run(&alice, "robot create ci --can push --repos team-a/app").await?;
        let b = run(&bob, "robot create ci --can pull --repos team-b/**").await?;
        let (a, b) = ((CI, &*a), ("robot+team-b+ci", &*b));
        let base = Image::random(&[10]);
        ensure!(base.push(&registry.admin()?, "base/os", "v1").await?.status == 201);
        registry.pull(a, "base/os", 403).await?;

        let shared = registry.policy()
            + "  - { who: [robot+*+*], can: [pull], repos: [public/**] }\n"
            + "  - { who: [robot+team-a+*], can: [pull], repos: [base/**] }\n";
        let output = registry.set(&shared).await?;
        let gain =
            output.lines().find(|line| line.contains("gain pull access to base/**")).unwrap_or_default();
        ensure!(gain.contains("lu (in group:team-a)") && !gain.contains("team-b"), "{output}");
        ensure!(!registry.set(&shared).await?.contains("gain pull access"));
        for (account, repo, status) in [(a, "base/os", 200), (b, "base/os", 403), (b, "public/base", 200)] {
            registry.pull(account, repo, status).await?;
        }
        let mount = format!("/v2/{APP}/blobs/uploads/?mount={}&from=base/os", base.blobs[0].0);
        ensure!(request(&registry.client(1, a), Method::POST, &mount, "").await?.status == 201);
        registry.fixture.expect_output(0, &format!("access test {CI} pull base/os"), "rules[7]").await?;
        registry.fixture.expect_output(0, "access who-can base/os", "robot+team-a+*").await?;

        let bearer = with_bearer_token(&registry.client(2, a), "repository:base/os:pull").await?;
        ensure!(bearer.manifest("base/os", "v1").await?.status == 200);
        registry.set(&shared.replace("[manage], repos: [team-a", "[push], repos: [team-a")).await?;
        ensure!(bearer.manifest("base/os", "v1").await?.status == 403);
        registry.pull(a, "public/base", 403).await?;
        registry
            .fixture
            .expect_output(1, &format!("access test {CI} pull base/os"), "the account's scope")
            .await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_disables_the_received_secrets_that_can_do_more_than_pull() {
    scenario("sso-block-robots", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let rules = "  - { who: [robot+deploy], cluster: [admin] }\n  - { who: [robot+nodes], can: [pull], repos: [team-a/**] }\n";
        registry.set(&(registry.policy() + rules)).await?;
        let ((root, _), (ann, _)) = (registry.cli("root").await?, registry.cli("ann").await?);
        let deploy = run(&root, "robot create deploy --expires never").await?;
        let nodes = run(&root, "robot create nodes --expires never").await?;
        let earlier = run(&root, "robot create ci --can push --repos team-a/app").await?;
        let anns = run(&ann, "robot rotate ci").await?;

        let planned = registry.fixture.json("sso block root@example.com --dry-run").await?;
        ensure!(planned["disabled_robots"] == serde_json::json!(["robot+deploy", CI]), "{planned}");
        registry.pull(("robot+deploy", &deploy), APP, 200).await?;
        ensure!(registry.state("root").await? == "active");

        registry.fixture.expect_output(1, "sso block root@example.com", "robot+nodes").await?;
        ensure!(registry.state("root").await? == "blocked");
        for (account, secret, status) in
            [("robot+deploy", &deploy, 401), (CI, &earlier, 401), (CI, &anns, 200), ("robot+nodes", &nodes, 200)]
        {
            registry.pull((account, secret), APP, status).await?;
        }
        registry.fixture.expect_exit(0, "robot rotate nodes --overlap 0s").await?;
        registry.fixture.expect_exit(0, "sso block root@example.com").await?;
        registry.fixture.done()
    })
    .await;
}
