//! A cluster with webhooks in front of a stand-in for an upstream registry.

use anyhow::{Context as _, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::test_cluster::{TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use chaos_tests::webhook::Decision;
use serde_json::{Value, json};
use trow_kubernetes::testing::FakeApi;

use crate::released::review::{self, Hooks};

pub struct Registry {
    pub fixture: TestCluster,
    pub hooks: Hooks,
}

impl Registry {
    pub async fn start(nodes: usize, config: &str) -> Result<Registry> {
        Registry::start_in(None, nodes, config).await
    }

    /// Starts the nodes, as a StatefulSet if there is a mock Kubernetes API.
    pub async fn start_in(api: Option<&FakeApi>, nodes: usize, config: &str) -> Result<Registry> {
        let config =
            format!("cache.high = '100%'\ncache.low = '99%'\nsigstore.refresh_interval = '0s'\n{config}");
        let mut cluster = Cluster::prepare(Plan::of(nodes).config(&config)).await?;
        review::listen(&mut cluster)?;
        if let Some(api) = api {
            api.scale(0, nodes as i32);
            let address = api.config().cluster_url.authority().context("no address")?.to_string();
            let root = cluster.root().to_owned();
            for (ordinal, node) in cluster.nodes.iter_mut().enumerate() {
                node.make_pod(ordinal, &address, &root.join(format!("{ordinal}.kubeconfig")))?;
            }
        }
        cluster.start_all().await?;
        let hooks = Hooks::of(&mut cluster).await?;
        Ok(Registry { fixture: TestCluster { nodes: cluster.clients(), cluster }, hooks })
    }

    /// Sets the image policy, and returns the output.
    pub async fn set_policy(&self, policy: &str) -> Result<String> {
        let file = self.fixture.cluster.root().join("policy.yaml");
        std::fs::write(&file, policy)?;
        self.fixture.expect_exit(0, &format!("policy set {}", file.display())).await
    }

    /// Returns why a node denies a Pod with this image, if it does.
    pub async fn denial(&self, node: usize, namespace: &str, image: &str) -> Result<Option<String>> {
        let review = pod_review(namespace, image);
        Ok(match self.hooks.nodes[node].validate(&review).await? {
            Decision::Allowed => None,
            Decision::Denied(why) => Some(why),
        })
    }

    /// Returns the image of a Pod after mutation.
    pub async fn pinned(&self, namespace: &str, image: &str) -> Result<String> {
        let response = self.hooks.nodes[0].post("mutate-image", &pod_review(namespace, image)).await?;
        let Some(patch) = response["patch"].as_str() else { return Ok(image.to_owned()) };
        let patch: Value = serde_json::from_slice(&BASE64_STANDARD.decode(patch)?)?;
        Ok(patch[0]["value"].as_str().context("no image in the patch")?.to_owned())
    }

    /// Returns the warnings for a Pod that is admitted.
    pub async fn warnings(&self, namespace: &str, image: &str) -> Result<String> {
        let response = self.hooks.nodes[0].post("validate-image", &pod_review(namespace, image)).await?;
        ensure!(response["allowed"] == true, "{response}");
        Ok(response["warnings"].to_string())
    }

    /// Checks that all running nodes admit the image, or deny it with a message that contains `denied_with`.
    pub async fn expect(&self, namespace: &str, image: &str, denied_with: Option<&str>) -> Result<()> {
        for node in self.running() {
            let denial = self.denial(node, namespace, image).await?;
            let is_expected = match (&denial, denied_with) {
                (Some(why), Some(text)) => why.contains(text),
                (denial, text) => denial.is_none() && text.is_none(),
            };
            ensure!(is_expected, "node {node}, {image}: expected {denied_with:?}, found {denial:?}");
        }
        Ok(())
    }

    /// Waits until a series is above zero on the first node.
    pub async fn until_metric(&self, series: &str) -> Result<()> {
        let (http, url) = (
            chaos_tests::client::http(WAIT_LIMIT),
            format!("http://{}/metrics", self.fixture.cluster.nodes[0].ops),
        );
        let is_positive = async || {
            let page = http.get(&url).send().await?.text().await?;
            Ok(page.lines().any(|line| line.strip_prefix(series).is_some_and(|value| value != " 0")))
        };
        until(series, WAIT_LIMIT, is_positive).await.map(drop)
    }

    /// Returns the indexes of the running nodes.
    pub fn running(&self) -> Vec<usize> {
        (0..self.fixture.nodes.len())
            .filter(|node| self.fixture.cluster.nodes[*node].pid().is_some())
            .collect()
    }
}

fn pod_review(namespace: &str, image: &str) -> Value {
    let request = json!({
        "uid": "1", "kind": { "group": "", "kind": "Pod" }, "operation": "CREATE", "namespace": namespace,
        "userInfo": { "username": "dev" }, "object": { "spec": { "containers": [{ "name": "app", "image": image }] } },
    });
    json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request })
}
