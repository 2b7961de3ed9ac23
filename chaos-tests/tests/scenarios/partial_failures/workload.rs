//! The clients' requests. Each opens a new connection through the load balancer, and none is retried.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::image::Image;
use chaos_tests::webhook::{Decision, Webhook};
use reqwest::Method;
use serde_json::{Value, json};

use super::testbed::{HOST, Testbed};
use crate::admission::fixture::{set, webhook_address};

/// containerd gives up after this long.
const TIMEOUT: Duration = Duration::from_secs(30);
const PUSHED: &str = "shop/web";
const POLICY: &str = "version: 1\ndefault: deny\n";
const RULES: &str = "allow: [{image: registry.test/**, require: [exists]}]";

pub struct Workload {
    registry: String,
    webhook: String,
    ca_bundle: String,
    pushed: Image,
    cached: Image,
    rounds: AtomicUsize,
}

impl Workload {
    /// Sets the policy, and pushes and caches the first images.
    pub async fn prepare(testbed: &mut Testbed) -> Result<Workload> {
        let (cluster, balancer) = (&testbed.cluster, &mut testbed.balancer);
        let rules = match testbed.kubernetes {
            Some(_) => format!("namespaces: [{{match: {{labels: {{team: shop}}}}, {RULES}}}]"),
            None => RULES.to_owned(),
        };
        set(cluster, 0, &format!("{POLICY}{rules}\n")).await?;
        let webhooks =
            cluster.nodes.iter().map(|node| webhook_address(&node.client)).collect::<Result<_>>()?;
        let workload = Workload {
            registry: balancer.listen(cluster.nodes.iter().map(|node| node.client.clone()).collect()).await?,
            webhook: balancer.listen(webhooks).await?,
            ca_bundle: cluster.admin.run(&cluster.nodes[0].client, &["webhook", "ca"]).await?.1,
            pushed: image(),
            cached: image(),
            rounds: AtomicUsize::new(0),
        };
        testbed.upstream.add("cached", "1", &workload.cached);
        workload.log_in_and_push("first", &workload.pushed).await?;
        let failures = workload.round(testbed).await;
        ensure!(failures.is_empty(), "requests fail without a fault: {failures:#?}");
        Ok(workload)
    }

    /// Sends each kind of request once, and returns the failures.
    pub async fn round(&self, testbed: &Testbed) -> Vec<String> {
        let round = self.rounds.fetch_add(1, Ordering::Relaxed);
        let (tag, new, uncached) = (format!("v{round}"), image(), image());
        let (pulled, reviewed) = (format!("pulled{round}"), format!("reviewed{round}"));
        testbed.upstream.add(&pulled, "1", &uncached);
        testbed.upstream.add(&reviewed, "1", &uncached);
        let namespace = format!("shop{round}");
        if let Some(api) = &testbed.kubernetes {
            let metadata = json!({ "name": namespace, "labels": { "team": "shop" } });
            api.put(&format!("/api/v1/namespaces/{namespace}"), json!({ "metadata": metadata }));
        }
        let push_and_pull = async {
            self.log_in_and_push(&tag, &new).await?;
            self.pull(PUSHED, &tag, &new).await
        };
        let results = [
            ("log in, push and pull", push_and_pull.await),
            ("pull a pushed image", self.pull(PUSHED, "first", &self.pushed).await),
            ("pull a cached image", self.pull(&format!("f/{HOST}/cached"), "1", &self.cached).await),
            ("pull an uncached image", self.pull(&format!("f/{HOST}/{pulled}"), "1", &uncached).await),
            ("review an allowed Pod", self.review(&namespace, &format!("{HOST}/{reviewed}:1"), true).await),
            ("review a denied Pod", self.review(&namespace, "other.test/app:1", false).await),
        ];
        results
            .into_iter()
            .filter_map(|(what, result)| Some(format!("{what}: {:#}", result.err()?)))
            .collect()
    }

    fn connect(&self) -> Client {
        Client::new("load balancer", &self.registry).with_timeout(TIMEOUT)
    }

    /// Gets a token, and uses it on another connection.
    async fn log_in_and_push(&self, tag: &str, image: &Image) -> Result<()> {
        let client = self.connect();
        let request = client.request(Method::GET, &format!("/v2/token?scope=repository:{PUSHED}:pull,push"));
        let response = client.send("log in", request.basic_auth("alice", Some("wonderland"))).await?;
        ensure!(response.ok(), "the login returns {response}");
        let token: Value = serde_json::from_slice(&response.body)?;
        let client =
            self.connect().authorized(&format!("Bearer {}", token["token"].as_str().context("no token")?));
        let response = image.push(&client, PUSHED, tag).await?;
        ensure!(response.status == 201, "the push returns {response}");
        Ok(())
    }

    async fn pull(&self, repo: &str, tag: &str, image: &Image) -> Result<()> {
        let client = self.connect();
        let response = client.manifest(repo, tag).await?;
        ensure!(response.body == image.manifest, "the manifest returns {response}");
        for (digest, _) in &image.blobs {
            let pulled = client.pull_blob(repo, digest).await?;
            ensure!(pulled.status == 200 && pulled.digest == *digest, "a blob returns {pulled:?}");
        }
        Ok(())
    }

    async fn review(&self, namespace: &str, image: &str, is_allowed: bool) -> Result<()> {
        let pod = json!({ "spec": { "containers": [{ "name": "app", "image": image }] } });
        let request = json!({ "uid": "1", "kind": { "kind": "Pod" }, "operation": "CREATE", "namespace": namespace, "object": pod });
        let review =
            json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request });
        match Webhook::new(&self.webhook, &self.ca_bundle)?.validate(&review).await? {
            Decision::Allowed => ensure!(is_allowed, "the Pod is admitted"),
            Decision::Denied(why) => ensure!(!is_allowed && why.contains("denied by default"), "{why}"),
        }
        Ok(())
    }
}

/// Returns an image with one layer that is large enough for the read cache.
fn image() -> Image {
    Image::random(&[300_000, 5_000])
}
