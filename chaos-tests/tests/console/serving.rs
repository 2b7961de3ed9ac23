//! How the console is served: headers, the cookie, bad input, and what open tabs cost.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::client::Response;
use chaos_tests::metrics;
use chaos_tests::report::scenario;
use futures::future::try_join_all;
use reqwest::Method;
use serde_json::Value;

use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

const LOGIN: &str = "name=alice&password=wonderland";

fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

/// What `page` has after `before`, up to the next quote.
fn after<'p>(page: &'p str, before: &str) -> Result<&'p str> {
    page.split_once(before)
        .and_then(|(_, rest)| rest.split('"').next())
        .with_context(|| format!("no {before} in {page}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cookie_counts_for_pages_alone_and_bad_requests_are_refused() {
    scenario("console-serving", SCENARIO_LIMIT, serving()).await;
}

async fn serving() -> Result<()> {
    let mut fixture = ConsoleFixture::start(1, "prefixes.ui = \"other.test\"").await?;
    fixture.push("shop/app", "1", &[100]).await?;
    let get = async |path: &str, headers: &[(&str, &str)]| fixture.ask(Method::GET, path, headers, "").await;
    ensure!(get("/", &[("accept", "text/html")]).await?.header("location") == Some("./ui/"));
    ensure!(get("/", &[]).await?.status == 200, "a health check is not redirected");
    ensure!(get("/ui/disk?a=1", &[]).await?.header("location") == Some("./disk/?a=1"));
    ensure!(
        get("/ui/v2/", &[]).await?.header("docker-distribution-api-version").is_some(),
        "the prefix ui is hidden"
    );
    let refused = get("/ui/you", &[("authorization", &format!("Bearer {}", fixture.admin_token()?))]).await?;
    ensure!(refused.status == 403 && refused.header("www-authenticate").is_none(), "{refused}");

    let cookie = fixture.cookie("alice").await?;
    let page = get("/ui/you", &[("cookie", &format!("a=b; {cookie}"))]).await?;
    ensure!(page.status == 200 && page.header("cache-control") == Some("no-store"), "{page}");
    let policy = page.header("content-security-policy").unwrap_or_default();
    ensure!(
        policy.starts_with("default-src 'none'; style-src 'sha256-")
            && policy.ends_with("frame-ancestors 'none'")
    );
    let token = cookie.split_once('=').context("a cookie")?.1;
    let (bearer, as_login) = (format!("Bearer {token}"), format!("Bearer trow_login_{token}"));
    for path in ["/-/trow/v1/status", "/v2/shop/app/manifests/1"] {
        for shown in [("cookie", &*cookie), ("authorization", &bearer), ("authorization", &as_login)] {
            ensure!(get(path, &[shown]).await?.status == 401, "{path} takes the session as {}", shown.0);
        }
    }
    ensure!(get("/ui/you", &[("cookie", &cookie[..cookie.len() - 2])]).await?.status == 403);
    for path in ["/ui/nothing", "/ui/%ff%00", "/ui/nodes?node=%3Cb%3E&do=leave"] {
        ensure!(get(path, &[("cookie", &cookie)]).await?.status == 404, "{path}");
    }
    forms(&fixture, &cookie, after(&text(&page), "name=\"form_key\" value=\"")?).await?;
    a_login_ends_with_its_credentials(&fixture).await?;

    fixture.cluster.nodes[0].kill();
    fixture.cluster.nodes[0].env.push(("TROW_SERVER_CONSOLE".to_owned(), "false".to_owned()));
    fixture.cluster.start_all().await?;
    for (path, status) in [("/", 200), ("/ui/", 404), ("/ui/login", 404)] {
        ensure!(
            fixture.ask(Method::GET, path, &[("accept", "text/html")], "").await?.status == status,
            "{path}"
        );
    }
    fixture.cluster.done();
    Ok(())
}

async fn a_login_ends_with_its_credentials(fixture: &ConsoleFixture) -> Result<()> {
    let robot: Value = serde_json::from_str(
        &fixture.trow(&["robot", "create", "ci", "--expires", "1d", "--output", "json"]).await?,
    )?;
    let cookie = fixture.cookie_for("robot%2Bci", robot["secret"].as_str().context("a secret")?).await?;
    let you = async || fixture.ask(Method::GET, "/ui/you", &[("cookie", &cookie)], "").await;
    ensure!(text(&you().await?).contains("Logged in as robot+ci"));
    fixture.trow(&["robot", "delete", "ci"]).await?;
    ensure!(you().await?.status == 403);
    Ok(())
}

async fn forms(fixture: &ConsoleFixture, cookie: &str, key: &str) -> Result<()> {
    let post = async |path: &str, headers: &[(&str, &str)], body: &str| {
        fixture.ask(Method::POST, path, headers, body).await
    };
    let with_key = format!("form_key={key}");
    for from in ["cross-site", "same-site"] {
        for (path, body) in [("/ui/login", LOGIN), ("/ui/logout", &with_key)] {
            let response = post(path, &[("cookie", cookie), ("sec-fetch-site", from)], body).await?;
            ensure!(response.status == 403 && response.header("set-cookie").is_none(), "{path} from {from}");
        }
    }
    ensure!(post("/ui/logout", &[("cookie", &fixture.cookie("bob").await?)], &with_key).await?.status == 403);
    ensure!(post("/ui/logout", &[("cookie", cookie)], &with_key).await?.status == 303);
    for (origin, is_secure) in [("https://registry.test", true), ("http://registry.test", false)] {
        let response = post("/ui/login", &[("origin", origin)], LOGIN).await?;
        ensure!(
            response.header("set-cookie").context("a cookie")?.ends_with("; Secure") == is_secure,
            "{origin}"
        );
    }
    for (next, to) in
        [("https://other.test/", "./https://other.test/"), ("../../x", "./"), ("a%0D%0Ab", "./")]
    {
        ensure!(
            post("/ui/login", &[], &format!("{LOGIN}&next={next}")).await?.header("location") == Some(to)
        );
    }
    ensure!(post("/ui/login", &[], &"a".repeat(70_000)).await?.status == 413);
    ensure!(post("/ui/logout", &[("cookie", cookie)], &"a".repeat(3_300_000)).await?.status == 413);
    ensure!(fixture.ask(Method::PUT, "/ui/", &[], "").await?.status == 405);
    let marked = post("/ui/login", &[], "name=%22%3E%3Cb%3E&password=x").await?;
    ensure!(marked.status == 403 && text(&marked).contains("&quot;&gt;&lt;b&gt;"), "{marked}");
    let denied =
        fixture.trow(&["audit", "--type", "access.denied", "--who", "bob", "--output", "json"]).await?;
    ensure!(denied.contains("POST /ui/logout"), "a refused form is not in the trail: {denied}");
    let poll = fixture.ask(Method::GET, "/ui/disk/", &[("cookie", cookie), ("trow-poll", "1")], "").await?;
    ensure!(poll.status == 200 && !text(&poll).contains("served by"), "an old page would pass for a new one");
    let logins = fixture.trow(&["audit", "--type", "login.*", "--output", "json"]).await?;
    ensure!(logins.contains("io.trow.login.done") && logins.contains("io.trow.login.failed"), "{logins}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_tabs_share_one_survey_and_a_hidden_tab_asks_nothing() {
    scenario("console-tabs", SCENARIO_LIMIT, tabs()).await;
}

async fn tabs() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let (cookie, began) = (fixture.cookie("vera").await?, Instant::now());
    let tab = async || {
        let mut surveys = Vec::new();
        for _ in 0..5 {
            let page = fixture
                .ask(Method::GET, "/ui/cluster/", &[("cookie", &cookie), ("trow-poll", "1")], "")
                .await?;
            surveys.push(after(&text(&page), "data-asked=\"")?.to_owned());
        }
        anyhow::Ok(surveys)
    };
    let surveys: BTreeSet<String> =
        try_join_all((0..20).map(|_| tab())).await?.into_iter().flatten().collect();
    ensure!(
        surveys.len() as u64 <= began.elapsed().as_secs() / 2 + 1,
        "in {:?}: {surveys:?}",
        began.elapsed()
    );

    let asked = async || {
        metrics::read(&fixture.cluster.nodes[0], "trow_http_requests_total", &["route=\"console\""]).await
    };
    browser.log_in(&fixture.url(0), "vera", PASSWORD).await?;
    let (shown, console) = (browser.text("#answered").await?, browser.tab().await?);
    browser.new_tab().await?;
    // That nothing happens can only be seen by waiting: for longer than two polls.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = asked().await?;
    tokio::time::sleep(Duration::from_secs(11)).await;
    ensure!(asked().await? == before, "a hidden tab has asked");
    browser.switch_to(&console).await?;
    let began = Instant::now();
    while browser.text("#answered").await? == shown {
        ensure!(began.elapsed() < STEP, "the tab is seen again, and does not ask");
        tokio::time::sleep(STEP / 600).await;
    }
    fixture.cluster.done();
    Ok(())
}
