//! Sends admission reviews to the webhook, as a Kubernetes API server would.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use reqwest::Certificate;
use serde_json::{Value, json};
use trow_api_admin::endpoints::cluster::GetWebhookCa;

use crate::MAIN_REPOSITORY;
use crate::client::{self, Client};
use crate::images::{INFERENCE, RELEASES, UNSIGNED};

/// Reviews the signed releases, which verifies their signatures, and two images that the policy denies.
pub(crate) async fn review_pods(admin: &Client, registry: SocketAddr, webhook: SocketAddr) -> Result<()> {
    let trusted = Certificate::from_pem_bundle(admin.call(GetWebhookCa {}).await?.pem.as_bytes())?;
    let http = client::http(trusted)?;
    let releases = RELEASES.map(|(version, ..)| ("shop", "checkout", (MAIN_REPOSITORY, version), true));
    let denied = [
        ("shop", "checkout-preview", (MAIN_REPOSITORY, UNSIGNED), false),
        ("ml", "inference", INFERENCE, false),
    ];
    for (namespace, pod, (repo, tag), is_allowed) in releases.into_iter().chain(denied) {
        let review = review(namespace, pod, &format!("{registry}/{repo}:{tag}"));
        let request = http.post(format!("https://{webhook}/validate-image")).json(&review);
        let reviewed: Value = client::send(request).await?.json().await?;
        let response = &reviewed["response"];
        ensure!(response["allowed"] == is_allowed, "unexpected decision for {repo}:{tag}: {response}");
    }
    Ok(())
}

fn review(namespace: &str, pod: &str, image: &str) -> Value {
    let object = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": pod, "namespace": namespace },
        "spec": { "containers": [{ "name": "app", "image": image }] },
    });
    let request = json!({
        "uid": "demo", "operation": "CREATE", "name": pod, "namespace": namespace, "object": object,
        "kind": { "group": "", "version": "v1", "kind": "Pod" },
        "resource": { "group": "", "version": "v1", "resource": "pods" },
        "userInfo": { "username": "system:serviceaccount:kube-system:replicaset-controller" },
    });
    json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request })
}
