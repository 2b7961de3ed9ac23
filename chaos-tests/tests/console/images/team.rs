//! What a team sees and can do without an administrator: configuration, quotas, retention and undelete.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::image::MANIFEST;
use chaos_tests::report::scenario;
use reqwest::Method;
use serde_json::json;

use super::shop::{self, Pusher};
use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_configuration_and_source_are_shown_only_to_callers_who_may_pull() {
    scenario("console-config", SCENARIO_LIMIT, configuration()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_sees_its_quota_and_retention_and_restores_its_images() {
    scenario("console-team", SCENARIO_LIMIT, storage()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_and_deleted_images_need_permissions_on_the_repository() {
    scenario("team-permissions", SCENARIO_LIMIT, permissions()).await;
}

async fn set(fixture: &ConsoleFixture, command: &str, fields: &str) -> Result<String> {
    let file = fixture.cluster.root().join("policy.yaml");
    std::fs::write(&file, format!("version: 1\n{fields}\n"))?;
    fixture.trow(&[command, "set", &file.display().to_string(), "--output", "json"]).await
}

async fn configuration() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let app = Pusher { client: shop::user(&fixture, 0, "bob"), repo: "shop/app" };
    let config = json!({ "os": "linux", "architecture": "amd64", "config": {
        "Entrypoint": ["/app", "--name", "a b"], "Env": ["TOKEN=hush"], "User": "1000", "ExposedPorts": { "8080/tcp": {} },
        "Labels": {
            "org.opencontainers.image.source": "https://git.test/shop/app.git",
            "org.opencontainers.image.revision": "0123abcd",
            "docs": "javascript:alert(1)",
        },
    }});
    let config = app.blob("application/vnd.oci.image.config.v1+json", config.to_string()).await?;
    app.manifest(
        json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [] }),
        &["1"],
    )
    .await?;
    let set = set(
        &fixture,
        "policy",
        &format!(
            "allow: [{{image: '{0}/shop/**', require: [exists]}}, {{image: 'other.test/**', require: [exists]}}]\ndeny: [{{image: '{0}/shop'}}]",
            fixture.addresses()[0]
        ),
    )
    .await?;
    ensure!(set.contains("use shop/**"), "{set}");

    browser.log_in(&fixture.url(0), "bob", PASSWORD).await?;
    browser.open(&format!("{}images/shop/app:1?tab=details", fixture.url(0))).await?;
    let text = browser.text("main").await?;
    for shown in ["/app --name 'a b'", "TOKEN=hush", "1000", "8080/tcp", "javascript:alert(1)", "Allowed."] {
        ensure!(text.contains(shown), "{shown} is missing in {text}");
    }
    let links = browser.attributes("main a[rel]", "href").await?;
    ensure!(
        links
            == [
                "https://git.test/shop/app/commit/0123abcd",
                "https://git.test/shop/app",
                "https://git.test/shop/app.git"
            ],
        "{links:?}"
    );

    let cookie = fixture.cookie("vera").await?;
    let page =
        fixture.ask(Method::GET, "/ui/images/shop/app:1?tab=details", &[("cookie", &cookie)], "").await?;
    let details = shop::get(&shop::user(&fixture, 0, "vera"), "image?name=shop/app:1").await?;
    let seen = format!("{}{details}", String::from_utf8_lossy(&page.body));
    ensure!(page.status == 200 && !seen.contains("hush") && !seen.contains("git.test"), "{seen}");

    // Under an unknown host name, the image counts as an upstream image, which bob may not look up.
    let cookie = fixture.cookie("bob").await?;
    let page = fixture
        .ask(Method::GET, "/ui/images/shop/app:1", &[("cookie", &cookie), ("host", "other.test")], "")
        .await?;
    let page = String::from_utf8_lossy(&page.body);
    ensure!(page.contains("further requirements") && !page.contains("Allowed."), "{page}");
    fixture.cluster.done();
    Ok(())
}

async fn storage() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let home = Pusher { client: shop::user(&fixture, 0, "bob"), repo: "home/bob/app" };
    home.image("amd64", "release", &["v1"]).await?;
    let draft = home.image("amd64", "draft", &["pr-1"]).await?;
    home.blob("", vec![1; 100_000]).await?;
    set(&fixture, "access", "rules: [{who: [bob], can: [push, delete], repos: [home/bob/**]}, {who: [alice], cluster: [admin]}]\nimmutable: [{repos: ['**'], tags: [v*]}]").await?;
    set(
        &fixture,
        "retention",
        "mode: delete\ndelete: [{repos: ['**'], tags: [pr-*]}]\nlimits: [{repos: [home/**], size: 1MiB}]",
    )
    .await?;
    let open = async |name: &str| browser.open(&format!("{}images/home/bob{name}", fixture.url(0))).await;

    browser.log_in(&fixture.url(0), "bob", PASSWORD).await?;
    open("").await?;
    browser.wait_for("h1", "1 repository", STEP).await?;
    open("/app:pr-1").await?;
    browser.wait_for(".remark", "will delete home/bob/app:pr-1 in 7 days", STEP).await?;
    open("/app:v1").await?;
    ensure!(
        !browser.text("main").await?.contains("--force"),
        "a user is told to use an administrator's command"
    );
    open("/app").await?;
    ensure!(browser.texts(".badge").await? == ["expiring", "immutable"]);
    browser.wait_for("#quotas + table", "1.0", STEP).await?;
    browser.press("Free this space").await?;
    browser.press("Free the blobs").await?;
    browser.wait_for("h1", "Freed 97.7 KiB", STEP).await?;

    fixture.trow(&["delete", &format!("home/bob/app@{}", draft.digest)]).await?;
    open("/app:pr-1").await?;
    browser.wait_for(".lede", "by admin", STEP).await?;
    open("/app").await?;
    ensure!(browser.texts("#deleted + table tbody .mono").await? == ["pr-1"]);
    browser.press("Restore").await?;
    browser.wait_for("h1", "app:pr-1", STEP).await?;
    ensure!(home.client.manifest(home.repo, "pr-1").await?.status == 200);
    fixture.cluster.done();
    Ok(())
}

async fn permissions() -> Result<()> {
    let fixture = ConsoleFixture::start(1, "").await?;
    for repo in ["public/app", "shop/app", "home/bob/app", "home/alice/secret"] {
        fixture.push(repo, "old", &[2000]).await?;
        fixture.trow(&["delete", &format!("{repo}:old")]).await?;
        Pusher::admin(&fixture, repo)?.blob("", repo.repeat(400)).await?;
    }
    set(
        &fixture,
        "retention",
        "limits: [{repos: [home/bob/**, home/alice/secret], size: 1MiB}, {repos: [public/**], size: 3KiB}, {repos: [shop/**], size: 1MiB}]",
    )
    .await?;
    let status = async |user: &str, method: Method, route: &str| {
        let client = shop::user(&fixture, 0, user);
        anyhow::Ok(client.send(route, client.request(method, &format!("/-/trow/v1/{route}"))).await?.status)
    };
    let quotas = shop::get(&shop::user(&fixture, 0, "bob"), "quotas").await?;
    ensure!(
        shop::each(&quotas["quotas"], "repos") == json!([["home/bob/**"], ["shop/**"]])
            && !quotas.to_string().contains("secret"),
        "{quotas}"
    );

    for (user, repo, expected) in [
        ("bob", "home/alice/secret", [403; 5]),
        ("bob", "public/app", [200, 403, 403, 403, 403]),
        ("vera", "shop/app", [200, 200, 200, 403, 403]),
        ("bob", "shop/app", [200, 200, 200, 200, 403]),
        ("bob", "home/bob/app", [200; 5]),
    ] {
        let statuses = [
            status(user, Method::GET, &format!("images/expiring?name={repo}")).await?,
            status(user, Method::GET, &format!("images/deleted?name={repo}")).await?,
            status(user, Method::GET, &format!("quotas?repo={repo}")).await?,
            status(user, Method::POST, &format!("quotas/free?repo={repo}")).await?,
            status(user, Method::POST, &format!("images/deleted/restore?name={repo}:old")).await?,
        ];
        ensure!(statuses == expected, "{user} on {repo}: {statuses:?}");
    }

    // Only the quota that unfinished pushes block loses them.
    fixture.trow(&["gc", "run", "--now"]).await?;
    let quotas = shop::get(&fixture.admin()?, "quotas").await?;
    ensure!(
        shop::each(&quotas["quotas"], "unreferenced_in") == json!([{ "home/alice/secret": 6800 }, {}, {}]),
        "{quotas}"
    );

    fixture.cluster.done();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_cannot_get_around_its_quota_or_a_revoked_signature() {
    scenario("team-limits", SCENARIO_LIMIT, limits()).await;
}

async fn limits() -> Result<()> {
    let fixture = ConsoleFixture::start(1, "").await?;
    let bob = Pusher { client: shop::user(&fixture, 0, "bob"), repo: "home/bob/app" };
    let send = async |method: Method, path: &str| {
        anyhow::Ok(bob.client.send(path, bob.client.request(method, path)).await?.status)
    };
    let post = async |route: &str| send(Method::POST, &format!("/-/trow/v1/{route}")).await;
    let image = bob.image("amd64", "release", &["1", "2"]).await?;
    let revoked = bob.artifact(&image, "application/x-signature", "signature", "revoked").await?;
    let sbom = bob.artifact(&image, "application/spdx+json", "sbom.json", shop::SBOM).await?;
    let unfinished = bob.blob("", "unfinished").await?;
    ensure!(post("quotas/free?repo=home/bob/app").await? == 409, "blobs were freed without a quota");
    set(&fixture, "retention", "limits: [{repos: [home/**], size: 1KiB}]").await?;
    ensure!(post("quotas/free?repo=home/bob/app").await? == 200);
    let (located, _) =
        shop::ask(&fixture.admin()?, &format!("blobs/{}", unfinished["digest"].as_str().unwrap_or_default()))
            .await?;
    ensure!(located == 404, "a freed blob still uses disk space");

    ensure!(send(Method::DELETE, "/v2/home/bob/app/manifests/2").await? == 202);
    ensure!(
        post("images/deleted/restore?name=home/bob/app:2").await? == 200,
        "a tag adds nothing to the quota"
    );
    fixture.trow(&["delete", &format!("home/bob/app@{}", revoked.digest)]).await?;
    for manifest in [&sbom, &image] {
        ensure!(
            send(Method::DELETE, &format!("/v2/home/bob/app/manifests/{}", manifest.digest)).await? == 202
        );
    }
    ensure!(post("images/deleted/restore?name=home/bob/app:1").await? == 409);
    set(&fixture, "retention", "").await?;
    ensure!(post("images/deleted/restore?name=home/bob/app:1").await? == 200);
    // The image returns without the attachments that were deleted by name.
    for (manifest, status) in [(image, 200), (sbom, 404), (revoked, 404)] {
        ensure!(bob.client.manifest(bob.repo, &manifest.digest.to_string()).await?.status == status);
    }
    fixture.cluster.done();
    Ok(())
}
