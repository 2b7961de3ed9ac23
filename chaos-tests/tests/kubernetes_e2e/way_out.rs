//! Recovery from a policy that prevents Pods from starting.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const OBJECT: &str = "validatingwebhookconfiguration trow.trow";
/// An image policy that denies all images in namespaces labeled `closed=yes`.
pub const BY_LABELS: &str =
    "{version: 1, default: allow, namespaces: [{match: {labels: {closed: 'yes'}}, default: deny}]}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn emptying_the_webhook_or_stopping_trow_lets_pods_start() {
    e2e(1, Duration::from_secs(400), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    trow.expect_output("events --for statefulset/trow", "SharedZone").await?;
    trow.expect_output("exec trow-0 -- trow cluster status", "trow-0, trow-1, trow-2 share node-1").await?;
    let (allowed, denied) = (
        async || kubernetes.is_admitted("web:1").await,
        async || Ok(!kubernetes.is_admitted("web:1").await?),
    );
    trow.set_policy(BY_LABELS).await?;
    trow.expect_output(&format!("get {OBJECT} -o yaml"), "failurePolicy: Fail").await?;
    ensure!(allowed().await?, "a namespace without the label is closed");
    kubernetes.kubectl("label namespace default closed=yes").await?;
    until("the label counts", WAIT_LIMIT, denied).await?;

    kubernetes.kubectl(&format!("patch {OBJECT} --type=merge -p {{\"webhooks\":[]}}")).await?;
    trow.expect_output("events --for statefulset/trow", "WebhookMissing").await?;
    trow.expect_output("exec trow-0 -- trow cluster status", "trow.trow was emptied").await?;
    ensure!(allowed().await?, "the webhook was filled in again unasked");
    kubernetes.kubectl(&format!("annotate {OBJECT} trow.io/webhooks-")).await?;
    until("the webhook is filled in again", WAIT_LIMIT, denied).await?;
    until("the warning ends", WAIT_LIMIT, async || {
        Ok(!trow.trow("cluster status --output json").await?.contains("webhook_missing"))
    })
    .await?;

    kubernetes.kubectl("cordon node-1").await?;
    // Otherwise one of them would keep running for the quorum.
    trow.kubectl("delete pod trow-1 trow-2 --grace-period=1").await?;
    trow.kubectl("scale statefulset/trow --replicas=0").await?;
    let took = until("Pods may start", WAIT_LIMIT, allowed).await?;
    kubernetes.log_step(format_args!("stopped without a quorum: Pods may start after {took:.0?}"));
    Ok(())
}
