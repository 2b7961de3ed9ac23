//! What a registry allows before anyone has set a policy, and where its credentials go.

use anyhow::ensure;
use chaos_tests::binary;
use chaos_tests::cluster::Plan;
use chaos_tests::content::Content;
use chaos_tests::fault_proxy::FaultProxy;
use chaos_tests::image::Image;
use chaos_tests::layout::Layout;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use chaos_tests::upstream::Upstream;

use super::{admin, get, logged_in, secret};
use crate::replication::rules::add;

/// The default, which test clusters do not have unless they state it.
const CLOSED: &str = "auth.anonymous_push = false\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_login_only_public_upstream_images_can_be_pulled() {
    scenario("default-access", LIMIT, async {
        let upstream = Upstream::start().await?;
        add(&upstream, "library/web", "1");
        let fixture =
            TestCluster::start(Plan::of(3).config(&format!("{CLOSED}{}", upstream.settings("up.test"))))
                .await?;
        let image = Image::random(&[100]);
        ensure!(image.push(&admin(&fixture, 0)?, "shop/web", "v1").await?.status == 201);
        let layer = format!("/v2/shop/web/blobs/{}", image.blobs[1].0);
        for node in &fixture.nodes {
            ensure!(node.manifest("f/up.test/library/web", "1").await?.status == 200);
            for path in ["/v2/shop/web/manifests/v1", "/v2/shop/web/tags/list", "/v2/_catalog", &layer] {
                ensure!(get(node, path).await? == 401, "{path}");
            }
            for path in ["/-/trow/v1/repos", "/-/trow/v1/search?q=web", "/ui/images/"] {
                let response = super::ask(node, reqwest::Method::GET, path).await?;
                ensure!(!String::from_utf8_lossy(&response.body).contains("shop/web"), "{path}");
            }
            ensure!(node.start_upload("shop/web").await?.status == 401);
        }
        let robot =
            logged_in(&fixture.nodes[1], "robot+ci", &secret(&fixture, "create ci --expires 1d").await?);
        ensure!(robot.manifest("shop/web", "v1").await?.status == 200);
        ensure!(robot.start_upload("shop/web").await?.status == 403);
        ensure!(std::fs::read_to_string(&fixture.cluster.nodes[0].log)?.contains("docker login -u admin"));
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_account_does_not_change_who_can_pull_an_imported_image() {
    scenario("default-imports", LIMIT, async {
        let dir = tempfile::tempdir()?;
        let layout = Layout::create(dir.path())?;
        layout.tag("1", &layout.image("amd64", &[layout.layer(Content::random(100))?])?)?;
        for (settings, status) in [("", 200), (CLOSED, 401)] {
            let fixture =
                TestCluster::start(Plan::of(1).config(&format!("{settings}upstream.offline = true"))).await?;
            fixture.expect_exit(0, &format!("import {} --into f/up.test/app", dir.path().display())).await?;
            ensure!(fixture.nodes[0].manifest("f/up.test/app", "1").await?.status == status);
            secret(&fixture, "create scanner --expires 1d").await?;
            ensure!(fixture.nodes[0].manifest("f/up.test/app", "1").await?.status == status);
            fixture.done()?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_admin_token_goes_only_to_a_node_of_its_cluster() {
    scenario("default-admin-token", LIMIT, async {
        let (own, other) =
            tokio::try_join!(TestCluster::start(Plan::of(2)), TestCluster::start(Plan::of(1)))?;
        let home = tempfile::tempdir()?;
        std::fs::create_dir_all(home.path().join("data/cluster"))?;
        std::fs::copy(&own.cluster.admin.token_file, home.path().join("data/cluster/admin.token"))?;
        let run = async |words: &[&str], address: &str| {
            let mut command = tokio::process::Command::new(binary::trow());
            command.env_clear().env("HOME", home.path()).current_dir(home.path());
            let output =
                command.args(words).args(["--server", &format!("http://{address}")]).output().await?;
            anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
        };
        let output = run(&["whoami"], &own.cluster.nodes[1].client).await?;
        ensure!(output.contains("admin.token") && !output.contains("not logged in"), "{output}");
        let output = run(&["robot", "list"], &other.cluster.nodes[0].client).await?;
        ensure!(output.contains("admin.token was not sent"), "{output}");
        // Another server may relay the request to a real node.
        let relay = FaultProxy::start().await?;
        relay.forward_to([own.cluster.nodes[0].client.clone()]);
        ensure!(run(&["robot", "list"], &relay.address).await?.contains("admin.token was not sent"));
        // A token that had arrived would be on record as invalid.
        let failed = other.expect_exit(0, "audit --type login.failed --output json").await?;
        ensure!(!failed.contains("invalid credentials"), "{failed}");
        own.done()?;
        other.done()
    })
    .await;
}
