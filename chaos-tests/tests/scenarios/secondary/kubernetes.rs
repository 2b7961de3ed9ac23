//! A secondary keeps what its own chart declares and its own workloads use.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::json;
use trow_kubernetes::testing::FakeApi;

use super::sites::{NAMES, Network, Site, done, logged_in, secret};

/// Starts paris, and berlin as a Pod.
async fn start(api: &FakeApi) -> Result<(Network, [Site; 2])> {
    let (network, [first, second]) = Network::start().await?;
    let plan = || Plan::of(1).config(&format!("server.hostnames = ['trow.test']\n{}", network.settings));
    let paris = Site::new(NAMES[0], TestCluster::start(plan()).await?, first)?;
    paris.allow_replication(network.dir.path()).await?;
    api.scale(0, 1);
    let mut cluster = Cluster::prepare(plan().env("TROW_RETENTION_RUNNING", "true")).await?;
    let (file, address) = (
        cluster.root().join("kubeconfig"),
        api.config().cluster_url.authority().context("an address")?.to_string(),
    );
    cluster.nodes[0].make_pod(0, &address, &file)?;
    cluster.start_all().await?;
    let berlin = Site::new(NAMES[1], TestCluster { nodes: cluster.clients(), cluster }, second)?;
    berlin.set_policy(0, "access", "").await?;
    Ok((network, [paris, berlin]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_chart_declares_is_the_sites_own_and_only_a_disabled_secret_stops_working() {
    scenario("secondary-declared", LIMIT, async {
        let api = FakeApi::start().await;
        let (network, [paris, berlin]) = start(&api).await?;
        paris.push("app", "v1").await?;
        paris.expect_exit(0, "robot create ci --expires 1d").await?;
        berlin.follow("").await?;

        // The account has arrived as a copy before this site's values declare it.
        let declaration = "version: 1\nrobots: [{ name: ci, expires: never, existingSecret: ci }]\npolicies:\n  trustRoots: []\n  pins: []\n  \
             access: { version: 1, rules: [{ who: [robot+ci], can: [pull], repos: [app] }] }\n  replication: { version: 1 }\n";
        let data = json!({ "password": BASE64_STANDARD.encode(secret("ci")) });
        api.put("/api/v1/namespaces/apps/secrets/ci", json!({ "metadata": { "name": "ci" }, "data": data }));
        let config_map = json!({ "metadata": { "name": "trow-policies" }, "data": { "declaration.yaml": declaration } });
        api.put("/api/v1/namespaces/apps/configmaps/trow-policies", config_map);
        api.annotate("trow.io/declared", Some("access,replication,robots"));
        let ci = logged_in(&berlin.cluster.nodes[0].client(), ("robot+ci", &secret("ci")));
        until("the declaration is applied", WAIT_LIMIT, async || Ok(ci.manifest("app", "v1").await?.ok())).await?;
        let warnings = berlin.catch_up("follow").await?["warnings"].to_string();
        for name in ["robot+ci", "the access policy"] {
            ensure!(warnings.contains(&format!("{name} is declared at this site, and differs")), "{warnings}");
        }
        ensure!(ci.manifest("app", "v1").await?.ok());
        berlin.expect_exit(0, "replication verify follow").await?;

        paris.expect_exit(0, "robot disable ci").await?;
        ensure!(berlin.catch_up("follow").await?["warnings"].to_string().contains("has another secret here"));
        ensure!(ci.manifest("app", "v1").await?.ok() && !berlin.warnings("replication_differs").await?.is_empty());

        // The primary now has the same secret.
        let file = network.dir.path().join("ci.yaml");
        std::fs::write(file.with_extension("secret"), secret("ci"))?;
        std::fs::write(&file, "version: 1\nsource: ci\nrobots: [{ name: ci, expires: never, secretFile: ci.secret }]")?;
        for command in ["robot delete ci", &format!("apply {}", file.display()), "robot disable ci"] {
            paris.expect_exit(0, command).await?;
        }
        berlin.catch_up("follow").await?;
        ensure!(ci.manifest("app", "v1").await?.status == 401);
        berlin.expect_exit(0, "replication promote follow").await?;
        ensure!(berlin.warnings("declaration_skipped").await?.contains("has a secondary rule"));
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_that_a_workload_uses_here_is_kept_with_its_parts() {
    scenario("secondary-in-use", LIMIT, async {
        let api = FakeApi::start().await;
        let (_network, [paris, berlin]) = start(&api).await?;
        let (digest, _) = paris.push_signed("app", "v1").await?;
        let in_use = paris.inventory().await?;
        paris.push_signed("app", "unused").await?;
        berlin.follow("").await?;
        let spec = json!({ "containers": [{ "name": "main", "image": "trow.test/app:v1" }] });
        let status = json!({ "containerStatuses": [{ "name": "main", "imageID": format!("trow.test/app@{digest}") }] });
        api.put("/api/v1/pods/web", json!({ "metadata": { "name": "web" }, "spec": spec, "status": status }));
        let is_protected = async || Ok(berlin.expect_exit(1, "delete app:v1 --purge --dry-run").await?.contains("is used by"));
        until("the workload is recorded", WAIT_LIMIT, is_protected).await?;

        paris.expect_exit(0, "delete app").await?;
        let status = berlin.catch_up("follow").await?;
        ensure!(berlin.inventory().await? == in_use, "{status}");
        ensure!(status["warnings"].to_string().contains("workloads use them here"), "{status}");
        berlin.expect_output(0, "replication verify follow", "the primary has deleted app:v1").await?;
        done([paris, berlin])
    })
    .await;
}
