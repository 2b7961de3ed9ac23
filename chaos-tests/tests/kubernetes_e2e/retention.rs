//! Retention never deletes images in use.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::wait::until;
use serde_json::{Value, json};
use trow_raft_types::Digest;

const WAIT_LIMIT: Duration = Duration::from_secs(90);
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const RULES: &str =
    "{version: 1, mode: delete, delete: [{repos: [shop/*], tags: ['*'], untagged: true, notice: 1s}]}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_spares_what_runs_and_deletes_nothing_while_that_is_not_known() {
    e2e(1, Duration::from_secs(500), run).await;
}

/// An index of one platform manifest, which `build` distinguishes from others.
fn index_of(manifest: &[u8], build: &str) -> Result<String> {
    let document: Value = serde_json::from_slice(manifest)?;
    let media_type = document["mediaType"].as_str().unwrap_or(MANIFEST);
    let child =
        json!({ "mediaType": media_type, "digest": Digest::sha256(manifest), "size": manifest.len() });
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [child], "annotations": { "build": build } });
    Ok(index.to_string())
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("mirror: { enabled: true }\ngc: { grace: 8s, interval: 2s }").await?;
    let client = trow.client().await?;
    let push = async |repo: &str| {
        let image = Image::random(&[100]);
        ensure!(image.push(&client, repo, "1").await?.status == 201);
        Ok(image.digest.to_string())
    };
    let app = App::new(&kubernetes, 1000).await?;
    app.push(&trow, "shop/web").await?;
    kubernetes.run_app("web", "trow.internal/shop/web:1", None).await?;
    kubernetes.pod_is_ready("default", "web", WAIT_LIMIT).await?;
    // The tag of a running Pod moves. The Pod would pull it again if its container restarted.
    app.push(&trow, "shop/moved").await?;
    kubernetes.run_app("moved", "trow.internal/shop/moved:1", None).await?;
    kubernetes.pod_is_ready("default", "moved", WAIT_LIMIT).await?;
    let running = client.manifest("shop/moved", "1").await?.body;
    push("shop/moved").await?;
    // Two indexes share their platform manifest, so the runtime reports one digest for both Pods.
    app.push(&trow, "shop/twin").await?;
    let platform = client.manifest("shop/twin", "1").await?.body;
    for tag in ["a", "b"] {
        let index = index_of(&platform, tag)?;
        ensure!(client.put_manifest("shop/twin", tag, INDEX, index.into()).await?.status == 201);
        let pod = format!("twin-{tag}");
        kubernetes.run_app(&pod, &format!("trow.internal/shop/twin:{tag}"), None).await?;
        kubernetes.pod_is_ready("default", &pod, WAIT_LIMIT).await?;
        trow.expect_output(
            &format!("exec trow-0 -- trow who-uses shop/twin:{tag}"),
            &format!("Pod default/{pod}"),
        )
        .await?;
    }
    let first = push("shop/idle").await?;
    kubernetes.kubectl("create deployment idle --image=other.example/shop/idle:1 --replicas=0").await?;
    trow.expect_output("exec trow-0 -- trow who-uses trow.internal/shop/web:1", "Pod default/web").await?;
    trow.expect_output("exec trow-0 -- trow who-uses shop/idle", "ReplicaSet default/idle").await?;
    let builds = [first, push("shop/idle").await?, push("shop/idle").await?];
    let why = trow.trow("delete shop/web").await.err().context("an image that runs is deleted")?.to_string();
    ensure!(why.contains("Pod default/web"), "{why}");
    kubernetes.kubectl("delete pod web").await?;
    trow.expect_output("exec trow-0 -- trow who-uses shop/web:1", " ago").await?;

    push("shop/unused").await?;
    let set = ["--namespace=trow", "exec", "-i", "trow-0", "--", "trow", "retention", "set", "-"];
    kubernetes.kubectl_with(&set, RULES).await?;
    until("what nothing uses is gone", WAIT_LIMIT, async || {
        Ok(client.tags("shop/unused").await?.status == 404)
    })
    .await?;
    ensure!(client.manifest("shop/web", "1").await?.status == 200, "what ran a moment ago is gone");
    let running = Digest::sha256(&running).to_string();
    for (repo, reference) in
        [("shop/moved", "1"), ("shop/moved", &running), ("shop/twin", "a"), ("shop/twin", "b")]
    {
        ensure!(
            client.manifest(repo, reference).await?.status == 200,
            "{repo} {reference} is in use and was deleted"
        );
    }
    for digest in &builds {
        ensure!(
            client.manifest("shop/idle", digest).await?.status == 200,
            "a digest of the template's tag is gone"
        );
    }
    kubernetes
        .log_step("the unused image is gone; that of the deleted Pod and all three of the template stay");

    kubernetes.kubectl("delete clusterrolebinding trow.trow.running").await?;
    trow.expect_output("exec trow-0 -- trow retention plan", "retention is paused").await?;
    push("shop/later").await?;
    trow.expect_output("logs -l app.kubernetes.io/component=node --tail=50", "retention paused").await?;
    ensure!(client.manifest("shop/later", "1").await?.status == 200, "silence looks as if nothing ran");
    trow.trow("delete shop/web --force").await.map(drop)
}
