//! The JSON routes `repos`, `images`, `image` and `search`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::report::scenario;
use serde_json::{Value, json};

use super::shop::{self, BASE, OWN, Pushed, Pusher, ask, each, get};
use crate::fixture::{ConsoleFixture, SCENARIO_LIMIT, STEP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_routes_tell_each_caller_what_it_may_pull_and_nothing_of_the_rest() {
    scenario("console-routes", SCENARIO_LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let mut fixture = ConsoleFixture::start(3, "").await?;
    let (nobody, bob) = (fixture.cluster.nodes[1].client(), shop::user(&fixture, 1, "bob"));
    let base = Pusher::admin(&fixture, "public/base")?.image("amd64", "COPY base /", &["6.0.10"]).await?;
    let alone = until(&nobody, "repos", |repos| !repos["bytes"].is_null()).await?;
    let secret = Pusher::admin(&fixture, "secret/plans")?.image("amd64", "ARG KEY=1234", &["6.0.10"]).await?;
    let [_, index, _] = shop::checkout(&fixture).await?;

    hides_the_rest(&nobody, &bob, &alone, &base, &secret).await?;
    figures(&fixture, &index).await?;
    lists(&fixture, &base).await?;
    refuses_what_is_wrong(&bob).await?;
    large_manifests_make_pages_shorter(&fixture).await?;
    immutable_tags_offer_no_change(&fixture).await?;

    let vera = shop::user(&fixture, 0, "vera");
    let seen = get(&vera, "image?name=secret/plans:6.0.10").await?;
    ensure!(
        !seen.to_string().contains("1234\"") && seen["platforms"][0]["platform"] == "linux/amd64",
        "{seen}"
    );
    ensure!(ask(&vera, "image/pulls?name=secret/plans:6.0.10").await?.0 == 403);

    fixture.cluster.nodes[0].kill();
    fixture.cluster.nodes[2].kill();
    let repos = until(&bob, "repos", |repos| {
        repos["stale"] == true && repos["pulls_missing"].as_array().is_some_and(|it| it.len() == 2)
    })
    .await?;
    ensure!(repos["total"] == 3 && get(&bob, "images?repo=shop/checkout").await?["stale"] == true);
    ensure!(each(&get(&bob, "image?name=shop/checkout:stable").await?["nodes"], "complete")[0].is_null());
    fixture.cluster.done();
    Ok(())
}

async fn until(client: &Client, route: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
    let began = Instant::now();
    loop {
        let document = get(client, route).await?;
        if holds(&document) {
            return Ok(document);
        }
        ensure!(began.elapsed() < STEP, "{route} stays at {document}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// `alone` is the answer to `repos` from when there was no other repository.
async fn hides_the_rest(
    nobody: &Client,
    bob: &Client,
    alone: &Value,
    base: &Pushed,
    secret: &Pushed,
) -> Result<()> {
    let repos = get(nobody, "repos").await?;
    ensure!(repos["repos"] == alone["repos"] && repos["total"] == 1 && repos["shared_bytes"] == 0, "{repos}");
    ensure!(repos["repos"][0]["may"] == json!(["pull"]));
    let image = get(nobody, "image?name=public/base:6.0.10").await?;
    ensure!(each(&image["platforms"][0]["layers"], "repos") == json!([1, 1]), "{image}");
    let common = base.manifest["layers"][0]["digest"].as_str().context("a layer")?;
    let found = get(nobody, &format!("search?q={common}")).await?;
    ensure!(
        found["digests"][0]["kind"] == "layer" && found["digests"][0]["repos"] == json!(["public/base"]),
        "{found}"
    );
    ensure!(get(bob, "search?q=6.0").await?["tags"] == json!(["public/base:6.0.10"]));
    ensure!(get(bob, &format!("search?q={}", secret.image_id())).await?["digests"] == json!([]));
    for route in [
        "images?repo=secret/plans",
        "images?repo=secret/none",
        "image?name=secret/plans:6.0.10",
        "image?name=secret/none:1",
    ] {
        ensure!((ask(nobody, route).await?.0, ask(bob, route).await?.0) == (401, 403), "{route}");
    }
    ensure!(ask(&nobody.clone().authorized("Bearer wrong"), "repos").await?.0 == 401);
    ensure!(ask(bob, "image/pulls?name=shop/checkout:stable").await?.0 == 401);
    Ok(())
}

async fn figures(fixture: &ConsoleFixture, index: &Pushed) -> Result<()> {
    for node in [0, 1, 2, 2] {
        ensure!(shop::user(fixture, node, "bob").manifest("shop/checkout", "stable").await?.ok());
    }
    let admin = fixture.admin()?;
    let repos = until(&admin, "repos?order=pulls", |repos| repos["repos"][0]["pulls_7d"] == 4).await?;
    let checkout = &repos["repos"][0];
    ensure!(
        repos["shared_bytes"] == BASE && (&checkout["tags"], &checkout["images"]) == (&json!(4), &json!(2)),
        "{repos}"
    );
    // Four layers, and a few small blobs.
    let bytes = checkout["bytes"].as_u64().context("a size")? as usize;
    ensure!((4 * OWN..4 * OWN + 4000).contains(&bytes) && checkout["newest"]["by"] == "bob", "{checkout}");
    let pulls = until(&admin, &format!("image/pulls?name=shop/checkout@{}", index.digest), |pulls| {
        pulls["count"] == 4
    })
    .await?;
    ensure!(each(&pulls["pullers"], "who") == json!(["bob"]), "{pulls}");

    let image = get(&admin, "image?name=shop/checkout:2.14").await?;
    ensure!(each(&image["platforms"], "platform") == json!(["linux/amd64", "linux/arm64"]), "{image}");
    ensure!(each(&image["platforms"][1]["layers"], "repos") == json!([3, 1]));
    ensure!(
        image["platforms"][1]["built_at"] == "2026-03-04T05:06:07Z"
            && image["compared_with"]["tags"] == json!(["2.14.1"])
    );
    let (all, new) = (&image["platforms"][1]["bytes"], &image["platforms"][1]["new_bytes"]);
    ensure!(all.as_u64() == new.as_u64().map(|new| new + BASE as u64), "{image}");
    ensure!(each(&image["attached"], "type") == json!(["application/spdx+json"]));
    Ok(())
}

async fn lists(fixture: &ConsoleFixture, base: &Pushed) -> Result<()> {
    let public = Pusher::admin(fixture, "public/base")?;
    public.image("amd64", "COPY newer /", &["6.0.9"]).await?;
    let untagged = public.image("amd64", "COPY untagged /", &[]).await?;
    public.image("amd64", "a signature", &[&format!("sha256-{}.sig", base.digest.hex())]).await?;
    let tags = async |query: &str| {
        anyhow::Ok(each(
            &get(&public.client, &format!("images?repo=public/base&{query}")).await?["images"],
            "tags",
        ))
    };
    ensure!(
        tags("order=name").await? == json!([["6.0.9"], ["6.0.10"]])
            && tags("tag=*10").await? == json!([["6.0.10"]])
    );
    let bare = get(&public.client, "images?repo=public/base&untagged=true").await?;
    ensure!(each(&bare["images"], "digest") == json!([untagged.digest]), "{bare}");
    let nobody = fixture.cluster.nodes[0].client();
    ensure!(ask(&nobody, "images?repo=public/base&untagged=true").await?.0 == 401);
    let mistake = public.image("amd64", "COPY password /", &["6.0.9"]).await?;
    public.image("amd64", "COPY newer /", &["6.0.9"]).await?;
    for (client, is_told) in [(&nobody, false), (&public.client, true)] {
        let image = get(client, "image?name=public/base:6.0.9").await?;
        ensure!(image.to_string().contains(&mistake.digest.hex()) == is_told, "{image}");
    }
    ensure!(get(&public.client, "images?repo=shop/checkout&untagged=true").await?["total"] == 0);
    ensure!(
        each(&get(&public.client, "image?name=public/base:6.0.10").await?["attached"], "by")
            == json!(["admin"])
    );

    until(&public.client, "repos", |repos| repos["repos"][0]["newest"]["tag"] == "6.0.9").await?;
    for (order, expected) in [
        ("pushed", ["public/base", "shop/checkout", "secret/plans"]),
        ("name", ["public/base", "secret/plans", "shop/checkout"]),
        ("tags", ["shop/checkout", "public/base", "secret/plans"]),
    ] {
        let mut after = String::new();
        for (at, name) in expected.iter().enumerate() {
            let page = get(&public.client, &format!("repos?n=1&order={order}{after}")).await?;
            ensure!(
                each(&page["repos"], "name") == json!([name]) && page["next"].is_null() == (at == 2),
                "{order}: {page}"
            );
            after = format!("&after={}", page["next"].as_str().unwrap_or_default());
        }
    }
    ensure!(get(&public.client, "repos?match=s*").await?["total"] == 2);
    Ok(())
}

async fn large_manifests_make_pages_shorter(fixture: &ConsoleFixture) -> Result<()> {
    let large = Pusher::admin(fixture, "secret/large")?;
    let mut manifest = large.image("amd64", "COPY . /", &[]).await?.manifest;
    for tag in ["1", "2", "3", "4", "5", "6"] {
        manifest["annotations"] = json!({ "filler": tag.repeat(3 << 20) });
        large.manifest(manifest.clone(), &[tag]).await?;
    }
    let first = get(&large.client, "images?repo=secret/large&order=name").await?;
    ensure!(
        each(&first["images"], "tags") == json!([["1"], ["2"], ["3"], ["4"], ["5"]]) && first["next"] == "5"
    );
    let rest = get(&large.client, "images?repo=secret/large&order=name&after=5").await?;
    ensure!(each(&rest["images"], "tags") == json!([["6"]]) && rest["next"].is_null());
    Ok(())
}

/// The console shows its buttons by `may`.
async fn immutable_tags_offer_no_change(fixture: &ConsoleFixture) -> Result<()> {
    let access = fixture.cluster.root().join("access.yaml");
    let immutable = "immutable:\n  - { repos: [home/**], tags: [\"v*\"] }\n";
    std::fs::write(&access, std::fs::read_to_string(&access)? + immutable)?;
    fixture.trow(&["access", "set", &access.display().to_string()]).await?;
    let home = Pusher { client: shop::user(fixture, 0, "bob"), repo: "home/bob/app" };
    home.image("amd64", "COPY . /", &["v1", "latest"]).await?;
    let cookie = fixture.cookie("alice").await?;
    let page = fixture
        .ask(reqwest::Method::GET, "/ui/images/home/bob/app:v1?do=delete-tag", &[("cookie", &cookie)], "")
        .await?;
    ensure!(String::from_utf8_lossy(&page.body).contains("v1 is immutable"), "{page}");
    for (tag, is_free) in [("v1", false), ("latest", true)] {
        let may = get(&home.client, &format!("image?name=home/bob/app:{tag}")).await?["may"].take();
        ensure!(
            may["move_tag"] == is_free && may["delete_tag"] == is_free && may["delete_image"] == false,
            "{tag}: {may}"
        );
    }
    Ok(())
}

async fn refuses_what_is_wrong(bob: &Client) -> Result<()> {
    let long = format!("search?q={}", "a".repeat(2000));
    for (route, status) in [
        ("repos?order=color", 400),
        ("repos?after=x", 400),
        ("repos?n=-1", 400),
        ("images", 400),
        ("images?repo=shop/checkout:1", 400),
        ("images?repo=shop/checkout&after=1:2", 400),
        ("images?repo=shop/checkout&untagged=true&order=name", 400),
        ("images?repo=f/docker.io/alpine", 403),
        ("images?repo=shop/none", 404),
        ("image?name=shop/checkout", 400),
        ("image?name=shop/checkout:none", 404),
        ("search?q=%20", 400),
        (long.as_str(), 400),
        ("search?q=:", 200),
        ("search?q=sha256:", 200),
        ("search?q=%C3%BC@%00", 200),
        ("images?repo=shop/checkout&n=99999999&tag=**", 200),
    ] {
        let (got, document) = ask(bob, route).await?;
        ensure!(got == status, "{route}: {got} {document}");
    }
    Ok(())
}
