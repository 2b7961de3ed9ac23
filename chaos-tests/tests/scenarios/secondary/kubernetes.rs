//! A secondary keeps what its own chart declares and its own workloads use.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use reqwest::Method;
use serde_json::json;
use trow_kubernetes::testing::FakeApi;

use super::sites::{NAMES, Network, REPLICATE, Site, done, logged_in, secret};

const CI: &str = "{ name: ci, expires: never, existingSecret: ci }";
const REPLICA: &str = "{ name: replica, expires: never, existingSecret: replica }";
const PULL: &str = "{ who: [robot+ci], can: [pull], repos: [app] }";

fn plan(network: &Network) -> Plan {
    Plan::of(1).config(&format!("server.hostnames = ['trow.test']\n{}", network.settings))
}

async fn start_pod(api: &FakeApi, network: &Network) -> Result<TestCluster> {
    api.scale(0, 1);
    let mut cluster = Cluster::prepare(plan(network).env("TROW_RETENTION_RUNNING", "true")).await?;
    let (file, address) = (
        cluster.root().join("kubeconfig"),
        api.config().cluster_url.authority().context("an address")?.to_string(),
    );
    cluster.nodes[0].make_pod(0, &address, &file)?;
    cluster.start_all().await?;
    Ok(TestCluster { nodes: cluster.clients(), cluster })
}

/// Starts paris, and berlin as a Pod.
async fn start(api: &FakeApi) -> Result<(Network, [Site; 2])> {
    let (network, [first, second]) = Network::start().await?;
    let paris = Site::new(NAMES[0], TestCluster::start(plan(&network)).await?, first)?;
    paris.allow_replication(network.dir.path()).await?;
    let berlin = Site::new(NAMES[1], start_pod(api, &network).await?, second)?;
    berlin.set_policy(0, "access", "").await?;
    Ok((network, [paris, berlin]))
}

/// Installs or upgrades a site's chart. `more` has further policies.
fn sync(api: &FakeApi, robots: &[&str], rule: &str, more: &str) {
    let declaration = format!(
        "version: 1\nrobots: [{}]\npolicies:\n  trustRoots: []\n  pins: []\n  {more}\n  \
         access: {{ version: 1, rules: [{rule}] }}\n",
        robots.join(", ")
    );
    for name in ["ci", "replica"] {
        let data = json!({ "password": BASE64_STANDARD.encode(secret(name)) });
        api.put(
            &format!("/api/v1/namespaces/apps/secrets/{name}"),
            json!({ "metadata": { "name": name }, "data": data }),
        );
    }
    let config_map =
        json!({ "metadata": { "name": "trow-policies" }, "data": { "declaration.yaml": declaration } });
    api.put("/api/v1/namespaces/apps/configmaps/trow-policies", config_map);
    api.annotate("trow.io/declared", Some("access,replication,robots"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_that_the_chart_has_deleted_does_not_return_as_a_copy() {
    scenario("secondary-pruned", LIMIT, async {
        let (apis, (network, [first, second])) =
            ([FakeApi::start().await, FakeApi::start().await], Network::start().await?);
        let paris = Site::new(NAMES[0], start_pod(&apis[0], &network).await?, first)?;
        let berlin = Site::new(NAMES[1], start_pod(&apis[1], &network).await?, second)?;
        let pulls = async |site: &Site, secret: &str| {
            let ci = logged_in(&site.cluster.nodes[0].client(), ("robot+ci", secret));
            anyhow::Ok(ci.send("GET", ci.request(Method::GET, "/v2/")).await?.ok())
        };
        let declare = async |at: usize, robots: &[&str]| {
            sync(&apis[at], robots, REPLICATE, "");
            let is_applied =
                async || Ok(pulls([&paris, &berlin][at], &secret("ci")).await? == robots.contains(&CI));
            until("the declaration is applied", WAIT_LIMIT, is_applied).await
        };
        declare(0, &[REPLICA, CI]).await?;
        declare(1, &[REPLICA, CI]).await?;
        berlin.follow("").await?;
        for round in 0..2 {
            if round == 1 {
                sync(&apis[1], &[REPLICA, CI], REPLICATE, "");
                let is_rejected =
                    async || Ok(berlin.warnings("declaration_skipped").await?.contains("robot/ci@"));
                until("the status asks for a confirmation", WAIT_LIMIT, is_rejected).await?;
                ensure!(!pulls(&berlin, &secret("ci")).await?, "a rollback has revived the secret");
            }
            declare(1, &[REPLICA]).await?;
            let is_pruned = async || Ok(!berlin.expect_exit(0, "robot list").await?.contains("robot+ci"));
            until("the account is pruned", WAIT_LIMIT, is_pruned).await?;
            let warnings = berlin.catch_up("follow").await?["warnings"].to_string();
            ensure!(warnings.contains("robot+ci was removed from this site's values"), "{warnings}");
            ensure!(!pulls(&berlin, &secret("ci")).await?);
        }

        // Another account of the same name is copied.
        declare(0, &[REPLICA]).await?;
        berlin.catch_up("follow").await?;
        let created = paris.json("robot create ci --expires 1d").await?;
        berlin.catch_up("follow").await?;
        ensure!(pulls(&berlin, created["secret"].as_str().context("a secret")?).await?);
        done([paris, berlin])
    })
    .await;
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
        sync(&api, &[CI], PULL, "replication: { version: 1 }");
        let ci = logged_in(&berlin.cluster.nodes[0].client(), ("robot+ci", &secret("ci")));
        until("the declaration is applied", WAIT_LIMIT, async || Ok(ci.manifest("app", "v1").await?.ok()))
            .await?;
        let warnings = berlin.catch_up("follow").await?["warnings"].to_string();
        for name in ["robot+ci", "the access policy"] {
            ensure!(
                warnings.contains(&format!("{name} is declared at this site, and differs")),
                "{warnings}"
            );
        }
        ensure!(ci.manifest("app", "v1").await?.ok());
        berlin.expect_exit(0, "replication verify follow").await?;

        paris.expect_exit(0, "robot disable ci").await?;
        ensure!(berlin.catch_up("follow").await?["warnings"].to_string().contains("has another secret here"));
        ensure!(
            ci.manifest("app", "v1").await?.ok() && !berlin.warnings("replication_differs").await?.is_empty()
        );

        // The primary now has the same secret.
        let file = network.dir.path().join("ci.yaml");
        std::fs::write(file.with_extension("secret"), secret("ci"))?;
        std::fs::write(
            &file,
            "version: 1\nsource: ci\nrobots: [{ name: ci, expires: never, secretFile: ci.secret }]",
        )?;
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
        let is_protected = async || Ok(berlin.expect_exit(1, &format!("delete app@{digest} --purge --dry-run")).await?.contains("is used by"));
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
