//! Markup in user-supplied content is rendered as text.

use anyhow::{Context, Result, ensure};
use chaos_tests::browser::{Browser, Viewport};
use chaos_tests::image::MANIFEST;
use chaos_tests::report::scenario;
use reqwest::{Method, Url};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::shop::{self, INDEX, Pusher};
use crate::fixture::{ConsoleFixture, SCENARIO_LIMIT, STEP};

/// It ends an attribute, a text area and a title, and then tries to run.
const MARKUP: &str =
    "\"'></title></textarea><img/class=planted/src=x/onerror=window.ran=1><script>window.ran=1</script>";
const USER: &str = "<i/class=planted>eve";
const HAS_RUN: &str = "return 'ran' in window || !!document.querySelector('[class^=planted], img') || document.scripts.length > 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markup_in_what_others_write_stays_text_and_stored_bytes_run_nothing() {
    scenario("console-markup", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let upstream = TcpListener::bind("127.0.0.1:0").await?;
    let fixture = start(&upstream.local_addr()?.to_string()).await?;
    let failing = tokio::spawn(fail_with_markup(upstream));
    let eve = Pusher { client: shop::user(&fixture, 0, USER), repo: "public/app" };
    let mut image = eve.image(MARKUP, MARKUP, &["1"]).await?;
    image.descriptor["platform"] = json!({ "os": MARKUP, "architecture": MARKUP });
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [image.descriptor], "annotations": { MARKUP: MARKUP } });
    let index = eve.manifest(index, &["1", "2"]).await?;
    let page = eve.artifact(&index, "text/html", MARKUP, &format!("<!doctype html>{MARKUP}")).await?;
    let tag = Url::parse_with_params("http://any/", [("tag", MARKUP)])?;
    let tag = format!("{}?{}", image.digest, tag.query().unwrap_or_default());
    ensure!(
        eve.client.put_manifest(eve.repo, &tag, MANIFEST, image.manifest.to_string().into()).await?.status
            == 400
    );
    for path in
        ["/v2/public/app/manifests/1", "/v2/secret/app/manifests/1", "/v2/f/registry.example/app/manifests/1"]
    {
        eve.client.send(path, eve.client.request(Method::GET, path).header("user-agent", MARKUP)).await?;
    }

    browser.log_in(&fixture.url(0), "admin", &fixture.admin_token()?).await?;
    let (artifact, child) =
        (format!("images/public/app@{}", page.digest), format!("images/public/app@{}", image.digest));
    for (path, query, shown) in [
        ("", None, USER),
        ("images/public/app:1", Some(("tab", "details")), MARKUP),
        ("images/", None, USER),
        ("images/", Some(("q", MARKUP)), MARKUP),
        ("images/", Some(("order", MARKUP)), "order"),
        ("images/public/app", None, USER),
        ("images/public/app", Some(("tag", MARKUP)), "No tag matches"),
        ("images/public/app:1", None, MARKUP),
        ("images/public/app:1", Some(("do", "delete-tag")), USER),
        (child.as_str(), None, MARKUP),
        (artifact.as_str(), None, MARKUP),
        ("activity/", None, USER),
        ("cache/", None, "registry.example"),
        ("policy/", Some(("image", MARKUP)), ""),
    ] {
        let mut url = Url::parse(&fixture.url(0))?.join(path)?;
        url.query_pairs_mut().extend_pairs(query);
        browser.open(url.as_str()).await?;
        browser.wait_for("main", shown, STEP).await?;
        let console_errors = browser.console_errors().await?;
        ensure!(
            browser.run(HAS_RUN).await? == false && console_errors.is_empty(),
            "{url}: {console_errors:?}"
        );
    }
    browser.open(&format!("{}cache/", fixture.url(0))).await?;
    browser.fill("form[action*=fetch] [name=image]", "registry.example/app:2").await?;
    browser.press("Fetch").await?;
    browser.wait_for("#result", "Failed to fetch the image", STEP).await?;
    ensure!(browser.run(HAS_RUN).await? == false, "the error of a registry ran");
    browser.open(&format!("{}activity/?what=pulls", fixture.url(0))).await?;
    ensure!(browser.attributes("td[title]", "title").await?.iter().any(|agent| agent == MARKUP));
    browser.open(&format!("{}images/public/app:1", fixture.url(0))).await?;
    browser.check_page("image-with-markup").await?;
    longest_names_fit(&browser, &fixture).await?;

    let file = page.manifest["layers"][0]["digest"].as_str().context("a layer")?;
    let stored = [
        format!("/v2/public/app/blobs/{file}"),
        format!("/v2/public/app/manifests/{}", page.digest),
        format!("/ui/{artifact}?do=save&layer={file}"),
    ];
    browser.devtools("Browser.setDownloadBehavior", json!({ "behavior": "deny" })).await?;
    for path in stored {
        let response = fixture.ask(Method::GET, &path, &[], "").await?;
        let is_inert = matches!(response.header("content-type"), Some("application/octet-stream" | MANIFEST));
        ensure!(
            response.ok() && is_inert && response.header("x-content-type-options") == Some("nosniff"),
            "{path}: {response}"
        );
        browser.open(&format!("http://{}{path}", fixture.cluster.nodes[0].client)).await?;
        ensure!(browser.run(HAS_RUN).await? == false, "{path} ran");
    }
    failing.abort();
    fixture.cluster.done();
    Ok(())
}

async fn longest_names_fit(browser: &Browser, fixture: &ConsoleFixture) -> Result<()> {
    let (repo, tag) = (&*"w".repeat(255).leak(), "W".repeat(128));
    let long = Pusher::admin(fixture, repo)?;
    long.image("amd64", "COPY before /", &[&tag, &tag.replace('W', "M")]).await?;
    let image = long.image("amd64", &"w".repeat(5000), &[&tag, &tag.replace('W', "X")]).await?;
    let too_wide = "const { scrollWidth, clientWidth } = document.documentElement;
        return scrollWidth <= clientWidth ? '' : `${scrollWidth} ` + [...document.body.querySelectorAll('*')]
            .filter(it => it.getBoundingClientRect().right > clientWidth).map(it => it.cloneNode().outerHTML.slice(0, 40))";
    for width in [320, 1360] {
        browser.set_viewport(Viewport { width, dark: false }).await?;
        let (by_tag, by_digest) = (format!("{repo}:{tag}"), format!("{repo}@{}", image.digest));
        let changes = [format!("{by_tag}?do=delete-tag"), format!("{by_digest}?do=delete-image")];
        for path in ["..", "", "?q=www", repo, &by_tag, &changes[0], &changes[1]] {
            browser.open(&format!("{}images/{path}", fixture.url(0))).await?;
            browser.wait_for("main", "wwww", STEP).await?;
            let found = browser.run(too_wide).await?;
            ensure!(found == "", "wider than {width} pixels: {found}, in {path}");
        }
    }
    Ok(())
}

/// A node with a user whose name is markup, and for which `registry.example` is at this address.
async fn start(upstream: &str) -> Result<ConsoleFixture> {
    let settings = format!(
        "[upstream.\"registry.example\"]\nendpoint = \"http://{upstream}\"\ninsecure = true\nallow_private = true\n"
    );
    let mut fixture = ConsoleFixture::prepare(1, &settings).await?;
    let (users, access) = (fixture.cluster.root().join("users"), fixture.cluster.root().join("access.yaml"));
    std::fs::write(&users, std::fs::read_to_string(&users)?.replace("bob:", &format!("{USER}:")))?;
    fixture.cluster.start_all().await?;
    let rules = "  - { who: [anyone], can: [pull], repos: [public/**, f/**] }\n  - { who: [users], can: [push], repos: [public/**] }\n";
    std::fs::write(&access, format!("version: 1\nrules:\n{rules}"))?;
    fixture.trow(&["access", "set", &access.display().to_string()]).await?;
    Ok(fixture)
}

/// A registry all of whose answers are errors with markup in them.
async fn fail_with_markup(listener: TcpListener) {
    let body = json!({ "errors": [{ "code": MARKUP, "message": MARKUP }] }).to_string();
    let head = format!(
        "HTTP/1.1 500 {MARKUP}\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close",
        body.len()
    );
    while let Ok((mut stream, _)) = listener.accept().await {
        if stream.read(&mut [0; 8192]).await.is_ok() {
            let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await;
        }
    }
}
