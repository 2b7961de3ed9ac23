//! Admission reviews during a certificate rotation, and after all Trow Pods are deleted.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const WATCHED: Duration = Duration::from_secs(40);
const POLICY: &str = "version: 1\ndefault: allow\ndeny: [{ image: docker.io/library/evil }]\n";
const WEBHOOK: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/trow.trow";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reviews_go_on_within_seconds_after_the_ca_is_replaced() {
    e2e(1, Duration::from_secs(400), replaced).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_elsewhere_start_after_the_namespace_is_deleted() {
    e2e(1, Duration::from_secs(600), deleted).await;
}

/// Sets the policy, and waits until it counts.
async fn is_asked(trow: &Release) -> Result<()> {
    trow.set_policy(POLICY).await?;
    let denied = async || Ok(!trow.kubernetes().is_admitted("evil:1").await?);
    until("the policy counts", WAIT_LIMIT, denied).await.map(drop)
}

async fn replaced(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    is_asked(&trow).await?;
    let before = trow.trow("webhook ca").await?;

    let began = Instant::now();
    trow.trow("webhook ca --replace").await?;
    // Long enough for every node to present a new certificate, and for the API server to connect anew.
    let (mut right, mut wrong) = (0, Vec::new());
    while began.elapsed() < WATCHED {
        for (image, may) in [("busybox:local", true), ("evil:1", false)] {
            match kubernetes.is_admitted(image).await {
                Ok(verdict) if verdict == may => right += 1,
                Ok(verdict) => wrong.push((began.elapsed(), format!("{image} may run: {verdict}"))),
                Err(error) => wrong.push((began.elapsed(), format!("{image}: {error:#}"))),
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    kubernetes.log_step(format_args!(
        "{WATCHED:?} after the CA was replaced: {right} right verdicts, and these: {wrong:?}"
    ));
    let last = wrong.last().map_or(Duration::ZERO, |(at, _)| *at);
    ensure!(last < Duration::from_secs(20), "reviews still fail after {last:.0?}");

    let after = trow.trow("webhook ca").await?;
    ensure!(before != after, "the CA is the same");
    let object = kubernetes.api.get(WEBHOOK).await?;
    for webhook in object["webhooks"].as_array().context("there are webhooks")? {
        let bundle = webhook["clientConfig"]["caBundle"].as_str().context("a caBundle")?;
        let bundle = String::from_utf8(BASE64_STANDARD.decode(bundle)?)?;
        ensure!(bundle.trim() == after.trim(), "{} has another caBundle: {bundle}", webhook["name"]);
    }
    kubernetes.log_step("each caBundle is what `trow webhook ca` prints");
    Ok(())
}

async fn deleted(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    is_asked(&trow).await?;

    let began = Instant::now();
    kubernetes.kubectl("delete namespace trow --wait=false").await?;
    let (mut waited, mut judged, mut last) = (Vec::new(), 0, Instant::now());
    // Until all of Trow's Pods have been gone for a while.
    while last.elapsed() < Duration::from_secs(10) {
        if !kubernetes.api.pods("trow", "").await?.is_empty() {
            last = Instant::now();
        }
        match kubernetes.is_admitted("busybox:local").await {
            Ok(_) => judged += 1,
            Err(error) => waited.push((began.elapsed(), format!("{error:#}"))),
        }
        ensure!(began.elapsed() < Duration::from_secs(120), "Trow still runs: {waited:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    kubernetes.log_step(format_args!(
        "Trow was gone after {:.0?}; meanwhile {judged} Pods elsewhere could be made, and these not: {waited:?}",
        last.duration_since(began)
    ));
    let left = kubernetes.api.get(WEBHOOK).await?;
    let left = left["webhooks"].as_array().map_or(0, Vec::len);
    ensure!(left == 0, "{left} webhooks are left that nobody answers");
    kubernetes.run_app("after", "busybox:local", None).await?;
    let took = kubernetes.pod_is_ready("default", "after", WAIT_LIMIT).await?;
    kubernetes.log_step(format_args!("a Pod elsewhere runs after {took:.1?}"));
    Ok(())
}
