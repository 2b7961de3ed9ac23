//! With the signature guide's policy and the chart's defaults, only the image that was verified runs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use chaos_tests::{require, timing};
use serde_json::{Value, json};
use trow_raft_types::Digest;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const IMAGE: &str = "trow.internal/acme/app:1";
const KINDS: [&str; 2] = ["ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployment_never_runs_an_unsigned_image_that_overwrites_its_tag() {
    if require::tools(&["cosign"]) {
        e2e(1, Duration::from_secs(700), overwritten).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_configurations_are_registered_again_and_disabling_needs_no_pruning() {
    e2e(1, Duration::from_secs(700), replaced_and_disabled).await;
}

/// Signs the image, and returns the policy that requires that.
async fn sign(trow: &Release, digest: Digest) -> Result<String> {
    let address = trow.address().await?;
    let host = address.split(':').next().unwrap_or_default();
    let cosign = Tool::new("cosign", &trow.kubernetes().scratch())?.env("COSIGN_PASSWORD", "");
    let cosign = cosign.env("NO_PROXY", host).env("no_proxy", host);
    cosign.run(&["generate-key-pair"]).await?;
    let sign = format!(
        "sign --yes --key cosign.key --use-signing-config=false --tlog-upload=false --allow-http-registry \
         --registry-username=admin --registry-password={} {address}/acme/app@{digest}",
        trow.password().await?
    );
    cosign.run(&Vec::from_iter(sign.split_whitespace())).await?;
    let key = std::fs::read_to_string(cosign.home().join("cosign.pub"))?;
    let rule = json!({ "image": "trow.internal/acme/**", "signedBy": ["release"] });
    Ok(json!({ "version": 1, "allow": [rule], "keys": { "release": key } }).to_string())
}

async fn pods(kubernetes: &Kubernetes) -> Result<Vec<Value>> {
    let list = kubernetes.api.get("/api/v1/namespaces/default/pods").await?;
    list["items"].as_array().cloned().context("a list")
}

async fn overwritten(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("mirror: { enabled: true }").await?;
    let (signed, unsigned) = (App::new(&kubernetes, 1000).await?, App::new(&kubernetes, 1000).await?);
    signed.push(&trow, "acme/app").await?;
    let digest = Digest::sha256(&trow.client().await?.manifest("acme/app", "1").await?.body);
    trow.set_policy(&sign(&trow, digest).await?).await?;
    until("the policy counts", WAIT_LIMIT, async || Ok(!kubernetes.is_admitted("other:1").await?)).await?;

    // The container exits by itself, and every start resolves its image again.
    let container = json!({
        "name": "app", "image": IMAGE, "imagePullPolicy": "Always", "command": ["/bin/busybox", "sleep", "3"],
    });
    let labels = json!({ "app": "web" });
    let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": [container] } });
    let spec = json!({ "selector": { "matchLabels": labels }, "template": template });
    let deployment =
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web" }, "spec": spec });
    kubernetes.apply(&deployment.to_string()).await?;
    let status = async || {
        anyhow::Ok(pods(&kubernetes).await?.pop().context("a Pod")?["status"]["containerStatuses"][0].take())
    };
    let runs_signed =
        |status: &Value| status["imageID"].as_str().is_some_and(|id| id.ends_with(&digest.to_string()));
    until("the signed image runs", WAIT_LIMIT, async || Ok(runs_signed(&status().await?))).await?;
    let template = kubernetes
        .kubectl("get deployment web -o jsonpath={.spec.template.spec.containers[0].image}")
        .await?;
    ensure!(template.trim() == IMAGE, "the template was changed to {template}");

    unsigned.push(&trow, "acme/app").await?;
    let restarts = |status: Value| status["restartCount"].as_u64().unwrap_or_default();
    // The next restart may already have pulled its image.
    let later = restarts(status().await?) + 2;
    until("the container restarts", WAIT_LIMIT, async || Ok(restarts(status().await?) >= later)).await?;
    let restarted = status().await?;
    ensure!(runs_signed(&restarted), "after a restart: {restarted}");

    kubernetes.kubectl("delete pods --all --grace-period=1").await?;
    let is_denied =
        async || Ok(kubernetes.kubectl("get events").await?.contains("the image is not signed by release"));
    until("the replacement is denied", WAIT_LIMIT, is_denied).await?;
    ensure!(pods(&kubernetes).await?.is_empty(), "a Pod was admitted");

    // Without mutation, not even the signed image may start by its tag.
    signed.push(&trow, "acme/app").await?;
    ensure!(kubernetes.is_admitted(IMAGE).await?, "the signed image is denied");
    kubernetes
        .kubectl(r#"patch mutatingwebhookconfiguration trow.trow --type=merge -p {"webhooks":[]}"#)
        .await?;
    until("an unpinned Pod is denied", WAIT_LIMIT, async || Ok(!kubernetes.is_admitted(IMAGE).await?))
        .await?;
    let warning = "mutatingwebhookconfiguration trow.trow was emptied";
    trow.expect_output("exec trow-0 -- trow cluster status", warning).await.map(drop)
}

async fn entries(kubernetes: &Kubernetes, kind: &str) -> Result<usize> {
    let path = format!("/apis/admissionregistration.k8s.io/v1/{}s/trow.trow", kind.to_lowercase());
    Ok(kubernetes.api.get(&path).await?["webhooks"].as_array().map_or(0, Vec::len))
}

async fn replaced_and_disabled(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("create namespace trow").await?;
    let sync = async |values| {
        kubernetes.apply(&trow.render(values).await?).await?;
        trow.kubectl("rollout status statefulset/trow --timeout=5m").await
    };
    sync("").await?;
    trow.wait_for_members(3, WAIT_LIMIT).await?;
    trow.set_policy("version: 1\ndefault: allow\n").await?;
    until("the policy counts", WAIT_LIMIT, async || Ok(entries(&kubernetes, KINDS[0]).await? > 0)).await?;
    ensure!(entries(&kubernetes, KINDS[1]).await? == 0, "this policy needs no mutation");
    let pins = "allow: [{image: example.com/**, minimumReleaseAge: 3d}]";
    trow.set_policy(&format!("version: 1\ndefault: allow\n{pins}\n")).await?;
    until("mutation is registered", WAIT_LIMIT, async || Ok(entries(&kubernetes, KINDS[1]).await? > 0))
        .await?;

    for kind in KINDS {
        let empty = json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": "trow.trow" } });
        kubernetes.kubectl_with(&["replace", "-f", "-"], &empty.to_string()).await?;
        let took =
            until("it is registered again", WAIT_LIMIT, async || Ok(entries(&kubernetes, kind).await? > 0))
                .await?;
        timing::check("registering a replaced configuration", took, Duration::from_secs(2))?;
        let event = format!("{} trow.trow was replaced", kind.to_lowercase());
        trow.expect_output("events --for statefulset/trow", &event).await?;
    }

    sync("webhook: { enabled: false }").await?;
    for kind in KINDS {
        until("it is cleared", WAIT_LIMIT, async || Ok(entries(&kubernetes, kind).await? == 0)).await?;
    }
    until("Pods may start", WAIT_LIMIT, async || kubernetes.is_admitted("web:1").await).await.map(drop)
}
