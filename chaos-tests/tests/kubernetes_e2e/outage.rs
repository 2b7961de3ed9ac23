//! All Trow nodes lose power while Kubernetes sends admission reviews.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;
use serde_json::Value;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// Controllers try again after a pause that doubles each time, so what waited for long comes late.
const LATE: Duration = Duration::from_secs(360);

const DENIES: &str = "version: 1\ndefault: allow\ndeny: [{ image: docker.io/library/evil }]\n";
const OBSERVES: &str = "version: 1\nmode: audit\ndefault: allow\ndeny: [{ image: docker.io/library/evil }]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_power_cut_everything_comes_back_with_a_policy_in_force() {
    e2e(3, Duration::from_secs(900), power_cut).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_trow_only_new_pods_wait_and_only_for_a_policy_that_denies() {
    e2e(3, Duration::from_secs(1500), without_trow).await;
}

/// A Deployment in the namespace `default` of an image that every policy here allows.
fn deployment(name: &str, replicas: u32) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}, namespace: default}}\nspec:\n  \
         replicas: {replicas}\n  selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    \
         metadata: {{labels: {{app: {name}}}}}\n    spec:\n      terminationGracePeriodSeconds: 0\n      \
         containers: [{{name: app, image: 'busybox:local', command: [sleep, '36000']}}]\n"
    )
}

/// Waits until so many Pods of a Deployment are ready.
async fn has_ready(kubernetes: &Kubernetes, name: &str, pods: usize, limit: Duration) -> Result<Duration> {
    let ready = async || {
        let found = kubernetes.api.pods("default", &format!("app={name}")).await?;
        Ok(found.iter().filter(|pod| pod.ready && !pod.ending).count() == pods)
    };
    until(&format!("{name} has {pods} Pods that are ready"), limit, ready).await
}

/// Waits until Kubernetes asks Trow, and does with Pods what is said here when nobody answers.
async fn is_registered(kubernetes: &Kubernetes, failure_policy: &str) -> Result<()> {
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/trow.trow";
    let registered =
        async || Ok(kubernetes.api.get(path).await?["webhooks"][0]["failurePolicy"] == failure_policy);
    until(&format!("the webhook's failurePolicy is {failure_policy}"), WAIT_LIMIT, registered).await.map(drop)
}

async fn power_cut(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    trow.set_policy(DENIES).await?;
    is_registered(&kubernetes, "Fail").await?;
    kubernetes.apply(&deployment("web", 4)).await?;
    has_ready(&kubernetes, "web", 4, WAIT_LIMIT).await?;
    let image = Image::random(&[3_000_000, 5_000]);
    let pushed = image.push(&trow.client().await?, "data/app", "1").await?;
    ensure!(pushed.status == 201, "a push is answered {pushed}");
    let before = trow.status().await?;

    let machines = kubernetes.node_names()?;
    for machine in &machines {
        kubernetes.control_node(machine, "stop").await?;
    }
    let unknown = async || {
        let nodes = kubernetes.api.get("/api/v1/nodes").await?;
        Ok(list(&nodes["items"]).iter().all(|node| !is_ready(node)))
    };
    until("Kubernetes knows that no machine runs", WAIT_LIMIT, unknown).await?;
    kubernetes.log_step("no machine runs");

    let began = Instant::now();
    for machine in &machines {
        kubernetes.control_node(machine, "start").await?;
    }
    let ready = async || {
        let pods = trow.pods().await?;
        Ok(pods.len() == 3 && pods.iter().all(|pod| pod.ready && !pod.ending))
    };
    until("three nodes are ready again", LATE, ready).await?;
    kubernetes.log_step(format_args!("the nodes are ready after {:.0?}", began.elapsed()));
    has_ready(&kubernetes, "web", 4, LATE).await?;
    kubernetes.log_step(format_args!("and all other Pods after {:.0?}", began.elapsed()));
    trow.wait_until_settled(3, LATE).await?;
    let after = trow.status().await?;
    ensure!(before["cluster_id"] == after["cluster_id"], "it is another cluster: {after}");
    let found = trow.client().await?.manifest("data/app", "1").await?;
    ensure!(found.status == 200, "what was pushed is answered {found}");
    let denied = async || Ok(!kubernetes.is_admitted("evil:1").await?);
    until("the policy counts again", WAIT_LIMIT, denied).await?;
    kubernetes.log_step("the same cluster, with its image and its policy");
    Ok(())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_ready(node: &Value) -> bool {
    list(&node["status"]["conditions"])
        .iter()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// All nodes of Trow are on the first machine, which alone loses power.
async fn without_trow(kubernetes: Kubernetes) -> Result<()> {
    kubernetes.route_services_via("node-2").await?;
    let trow = Release::new(&kubernetes)?;
    trow.install("nodeSelector: { kubernetes.io/hostname: node-1 }").await?;

    trow.set_policy(DENIES).await?;
    is_registered(&kubernetes, "Fail").await?;
    begin(&kubernetes, "denies").await?;
    kubernetes.control_node("node-1", "stop").await?;
    goes_on(&kubernetes, "denies").await?;
    let why =
        kubernetes.is_admitted("busybox:local").await.err().context("a Pod may run that nobody judged")?;
    kubernetes.log_step(format_args!("a new Pod waits: {why:#}"));
    // Whatever the drain took away must be made anew, and waits with the rest.
    let pods = kubernetes.api.pods("default", "app=denies").await?;
    let left = pods.iter().filter(|pod| !pod.ending).count();
    ensure!(left < 4, "the Deployment has new Pods that nobody judged: {pods:?}");
    kubernetes.log_step(format_args!("the Deployment has {left} of 4 Pods"));
    kubernetes.control_node("node-1", "start").await?;
    let took = has_ready(&kubernetes, "denies", 4, LATE).await?;
    kubernetes.log_step(format_args!("Trow is back, and what waited runs {took:.0?} after its machine"));
    kubernetes.kubectl("uncordon node-3").await?;
    trow.wait_until_settled(3, LATE).await?;

    trow.set_policy(OBSERVES).await?;
    is_registered(&kubernetes, "Ignore").await?;
    begin(&kubernetes, "observes").await?;
    kubernetes.control_node("node-1", "stop").await?;
    goes_on(&kubernetes, "observes").await?;
    let took = has_ready(&kubernetes, "observes", 4, LATE).await?;
    kubernetes.log_step(format_args!("with a policy that observes new Pods run too, after {took:.0?}"));
    Ok(())
}

/// A Deployment on the machines that stay, and a Job that ends when it is told to.
async fn begin(kubernetes: &Kubernetes, name: &str) -> Result<()> {
    let elsewhere = "nodeSelector: {stays: 'true'}, ";
    kubernetes.kubectl("label node node-2 node-3 stays=true --overwrite").await?;
    let job = format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: {name}-job, namespace: default}}\nspec:\n  \
         template:\n    metadata: {{labels: {{job: {name}}}}}\n    spec: {{{elsewhere}restartPolicy: Never, \
         containers: [{{name: app, image: 'busybox:local', command: [sh, -c, 'until [ -e /tmp/end ]; do sleep 0.2; done']}}]}}\n"
    );
    let web = deployment(name, 2).replace("    spec:\n", "    spec:\n      nodeSelector: {stays: 'true'}\n");
    kubernetes.apply(&format!("{job}---\n{web}")).await?;
    has_ready(kubernetes, name, 2, WAIT_LIMIT).await?;
    let runs = async || {
        Ok(kubernetes.api.pods("default", &format!("job={name}")).await?.iter().any(|pod| pod.ready))
    };
    until("the Job runs", WAIT_LIMIT, runs).await.map(drop)
}

/// While nobody judges images: the Job ends, the Deployment is told to grow, labels change, and a machine is drained.
async fn goes_on(kubernetes: &Kubernetes, name: &str) -> Result<()> {
    let silent = async || Ok(!is_ready(&kubernetes.api.get("/api/v1/nodes/node-1").await?));
    until("Kubernetes knows that the machine is lost", WAIT_LIMIT, silent).await?;
    let job = format!("job.batch/{name}-job");
    kubernetes.kubectl(&format!("exec {job} -- touch /tmp/end")).await?;
    kubernetes.kubectl(&format!("wait --for=condition=Complete {job} --timeout=60s")).await?;
    kubernetes.log_step("the Job is complete");
    kubernetes.kubectl(&format!("label pods -l app={name} seen=true")).await?;
    kubernetes.kubectl(&format!("scale deployment/{name} --replicas=4")).await?;
    let began = Instant::now();
    kubernetes
        .kubectl("drain node-3 --ignore-daemonsets --delete-emptydir-data --force --timeout=60s")
        .await?;
    kubernetes.log_step(format_args!("node-3 is drained after {:.1?}", began.elapsed()));
    Ok(())
}
