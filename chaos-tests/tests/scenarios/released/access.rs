//! An upgrade from the previous version, whose defaults were open, stops no pull.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use chaos_tests::binary;
use chaos_tests::cluster::Plan;
use chaos_tests::content::Content;
use chaos_tests::image::Image;
use chaos_tests::layout::Layout;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;
use serde_json::json;

use super::opened::risen;
use super::write::stop;
use crate::pull_through::fixture::{KEEPS, pull};
use crate::secondary::sites::{Network, Site, done, logged_in};

/// Keeps the test cluster from being opened with a setting.
const DEFAULTS: &str = "auth.anonymous_push = false\nupstream.offline = true\n";
const IMPORTED: &str = "f/up.test/app";

/// Restarts each node with this version, which leaves the feature level as it is.
async fn upgrade(fixture: &mut TestCluster) -> Result<()> {
    for index in 0..fixture.nodes.len() {
        stop(&mut fixture.cluster, index)?;
        fixture.cluster.nodes[index].command[0] = binary::trow().display().to_string();
        fixture.cluster.start_all().await?;
    }
    fixture.cluster.admin.program = binary::trow();
    Ok(())
}

async fn import(fixture: &TestCluster, tag: &str, flags: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let layout = Layout::create(dir.path())?;
    layout.tag(tag, &layout.image("amd64", &[layout.layer(Content::random(100))?])?)?;
    fixture
        .expect_exit(0, format!("import {} --into {IMPORTED} {flags}", dir.path().display()).trim())
        .await
        .map(drop)
}

async fn robot(fixture: &TestCluster, name: &str) -> Result<chaos_tests::client::Client> {
    let created = fixture.json(&format!("robot create {name} --expires 1d")).await?;
    Ok(logged_in(
        &fixture.nodes[0],
        (&format!("robot+{name}"), created["secret"].as_str().context("a secret")?),
    ))
}

async fn warnings(fixture: &TestCluster) -> Result<String> {
    Ok(fixture.json("cluster status").await?["warnings"].to_string())
}

async fn start(previous: &Path, nodes: usize, settings: &str) -> Result<TestCluster> {
    TestCluster::start(Plan::of(nodes).program(previous.to_owned()).config(&format!("{DEFAULTS}{settings}")))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_pulls_are_kept_as_a_policy_and_the_status_says_how_to_tighten_it() {
    let Some(previous) = binary::previous() else { return };
    scenario("previous-open-access", LIMIT, async {
        let mut fixture = start(&previous, 3, "").await?;
        let image = fixture.push("shop/web", "v1").await?;
        import(&fixture, "1", "").await?;
        upgrade(&mut fixture).await?;
        fixture.push("shop/web", "v2").await?;
        ensure!(warnings(&fixture).await?.contains("anonymous clients can push, which ends"));

        risen(&mut fixture.cluster).await?;
        robot(&fixture, "first").await?;
        fixture.pulls("shop/web", "v1", &image).await?;
        ensure!(fixture.nodes[0].start_upload("shop/web").await?.status == 401);
        import(&fixture, "2", "").await?;
        for (tag, status) in [("1", 200), ("2", 401)] {
            ensure!(fixture.nodes[2].manifest(IMPORTED, tag).await?.status == status, "{tag}");
        }

        ensure!(warnings(&fixture).await?.contains("access_open"));
        let kept = fixture.json("access get").await?["document"].as_str().context("a policy")?.to_owned();
        let (_, rules) = kept.split_once("version: 1\n").context("a version")?;
        let open = "[anyone], can: [pull], repos: [\"**\"]";
        let rules = rules.replace(open, "[anyone], can: [pull], repos: [f/**]");
        fixture
            .set_policy(0, "access", &rules.replace("[anyone], can: [push]", "[users], can: [push]"))
            .await?;
        ensure!(fixture.nodes[1].manifest("shop/web", "v1").await?.status == 401);
        ensure!(!warnings(&fixture).await?.contains("access_"));
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_robot_account_keeps_its_pulls_where_anonymous_ones_are_disabled() {
    let Some(previous) = binary::previous() else { return };
    scenario("previous-closed-access", LIMIT, async {
        let mut fixture = start(&previous, 1, "auth.anonymous_pull = false").await?;
        let account = robot(&fixture, "ci").await?;
        ensure!(
            chaos_tests::image::Image::random(&[100]).push(&account, "shop/web", "v1").await?.status == 201
        );
        import(&fixture, "1", "--private").await?;
        upgrade(&mut fixture).await?;
        risen(&mut fixture.cluster).await?;
        for (repo, tag) in [("shop/web", "v1"), (IMPORTED, "1")] {
            ensure!(account.manifest(repo, tag).await?.status == 200, "{repo}");
            ensure!(fixture.nodes[0].manifest(repo, tag).await?.status == 401, "{repo}");
        }
        ensure!(!warnings(&fixture).await?.contains("access_"));
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declared_policy_is_kept_and_the_status_names_the_accounts_that_lose_a_pull() {
    let Some(previous) = binary::previous() else { return };
    scenario("previous-declared-access", LIMIT, async {
        let mut fixture = start(&previous, 1, "").await?;
        let (named, other) = (robot(&fixture, "named").await?, robot(&fixture, "other").await?);
        let rules = ["anyone", "robot+named"].map(|who| json!({ "who": [who], "can": ["pull"], "repos": ["f/**"] }));
        let declaration = json!({ "version": 1, "source": "git", "policies": { "access": { "version": 1, "rules": rules } } });
        let file = fixture.cluster.root().join("declaration.yaml");
        std::fs::write(&file, declaration.to_string())?;
        let apply = format!("apply {}", file.display());
        fixture.expect_exit(0, &apply).await?;
        import(&fixture, "1", "--private").await?;

        upgrade(&mut fixture).await?;
        ensure!(other.manifest(IMPORTED, "1").await?.status == 200);
        let found = warnings(&fixture).await?;
        ensure!(found.contains("these accounts lose: robot+other\""), "{found}");
        risen(&mut fixture.cluster).await?;
        ensure!(named.manifest(IMPORTED, "1").await?.status == 200);
        ensure!(!other.manifest(IMPORTED, "1").await?.ok());
        fixture.expect_output(0, &apply, "no changes").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_keeps_serving_and_following_whichever_level_rises_first() {
    let Some(previous) = binary::previous() else { return };
    scenario("previous-secondary-access", LIMIT * 2, async {
        for first in [0, 1] {
            let (network, [to_paris, to_berlin]) = Network::start().await?;
            let (paris, berlin) = tokio::try_join!(
                start(&previous, 1, &network.settings),
                start(&previous, 1, &network.settings)
            )?;
            let anonymous = berlin.nodes[0].clone();
            let mut sites = [Site::new("paris", paris, to_paris)?, Site::new("berlin", berlin, to_berlin)?];
            // Without a policy, only the admin token can replicate.
            let token = std::fs::read_to_string(&sites[0].cluster.admin.token_file)?;
            let login = json!({ "username": "admin", "password": token.trim() });
            std::fs::write(
                network.dir.path().join("sites.json"),
                json!({ "auths": { "paris.test": login } }).to_string(),
            )?;
            sites[1].set_policy(0, "access", "rules: [{who: [anyone], can: [pull], repos: ['**']}]").await?;
            for site in sites.iter_mut().rev() {
                upgrade(&mut site.fixture).await?;
            }
            sites[1].follow("").await?;
            for (tag, site) in [("v1", first), ("v2", 1 - first)] {
                risen(&mut sites[site].fixture.cluster).await?;
                sites[0].push("shop/web", tag).await?;
                sites[1].catch_up("follow").await?;
                ensure!(anonymous.manifest("shop/web", tag).await?.status == 200, "{tag}");
            }
            let policy = sites[1].json("access get").await?;
            ensure!(!policy.to_string().contains("An upgrade stored"), "{policy}");
            done(sites)?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_that_the_previous_version_cached_stays_public_when_its_registry_gets_an_account() {
    let Some(previous) = binary::previous() else { return };
    scenario("previous-public-cache", LIMIT, async {
        let (mut upstream, dir, image) =
            (Upstream::start().await?, tempfile::tempdir()?, Image::random(&[1000]));
        upstream.add("team/app", "1", &image);
        let (auth, here) = (dir.path().join("auth.json"), "f/up.test/team/app");
        std::fs::write(&auth, "{}")?;
        let settings = format!("{KEEPS}{}auth_file = {auth:?}\n", upstream.settings("up.test"));
        let mut fixture = TestCluster::start(Plan::of(1).program(previous).config(&settings)).await?;
        pull(&fixture.nodes[0], here, "1", &image).await?;
        fixture.expect_exit(0, "cache pin up.test/team/app:1").await?;
        upstream.down().await;
        upgrade(&mut fixture).await?;
        risen(&mut fixture.cluster).await?;
        let is_marked = async || Ok(fixture.cluster.nodes[0].log_tail(1000).contains("manifests as public"));
        until("the manifest is marked", LIMIT, is_marked).await?;

        std::fs::write(
            &auth,
            json!({ "auths": { "up.test": { "username": "u", "password": "p" } } }).to_string(),
        )?;
        let has_account =
            async || Ok(fixture.nodes[0].manifest("f/up.test/team/other", "1").await?.status == 401);
        until("the node has the account", LIMIT, has_account).await?;
        pull(&fixture.nodes[0], here, "1", &image).await?;
        fixture.done()
    })
    .await;
}
