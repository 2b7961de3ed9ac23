//! The policy as an object, which is how GitOps sets it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const OBJECT: &str = "/apis/trow.io/v1/namespaces/trow/imagepolicies/trow";
const DENIES: &str = "{version: 1, default: allow, deny: [{image: 'docker.io/library/evil'}]}";
/// Nothing is wrong with it but that there is no such key, which only Trow can know.
const WRONG: &str = "{version: 1, default: allow, allow: [{image: 'ghcr.io/acme/**', signedBy: [nobody]}]}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_policy_denies_pods_and_a_wrong_one_says_what_is_wrong() {
    e2e(1, Duration::from_secs(400), run).await;
}

async fn set(kubernetes: &Kubernetes, spec: &str) -> Result<String> {
    let meta = "apiVersion: trow.io/v1\nkind: ImagePolicy\nmetadata: {name: trow, namespace: trow}";
    kubernetes.apply(&format!("{meta}\nspec: {spec}\n")).await
}

/// Waits until a condition is so, about the object as it is now; its message.
async fn condition(kubernetes: &Kubernetes, name: &str, status: &str) -> Result<String> {
    let mut message = String::new();
    let so = async || {
        let object = kubernetes.api.get(OBJECT).await?;
        let conditions = object["status"]["conditions"].as_array().context("it has no conditions yet")?;
        let found = conditions.iter().find(|one| one["type"] == name).context("it lacks this one")?;
        message = found["message"].as_str().unwrap_or_default().to_owned();
        let is_now = object["status"]["observedGeneration"] == object["metadata"]["generation"];
        Ok(is_now && found["status"] == status)
    };
    until(&format!("{name} is {status}"), WAIT_LIMIT, so).await?;
    Ok(message)
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    // There is no policy yet, and no Pod either.
    kubernetes.kubectl("create deployment web --image=evil:1 --replicas=0").await?;
    set(&kubernetes, DENIES).await?;
    let message = condition(&kubernetes, "InForce", "True").await?;
    kubernetes.log_step(format_args!("InForce: {message}"));
    let denied = async || Ok(!kubernetes.is_admitted("evil:1").await?);
    until("a Pod is denied", WAIT_LIMIT, denied).await?;

    kubernetes.kubectl("scale deployment/web --replicas=1").await?;
    let path = "/api/v1/namespaces/default/events?fieldSelector=involvedObject.kind%3DReplicaSet,reason%3DFailedCreate";
    let mut sentence = String::new();
    let told = async || {
        let events = kubernetes.api.get(path).await?;
        sentence = events["items"][0]["message"].as_str().unwrap_or_default().to_owned();
        Ok(sentence.contains("denied by deny[0] \"docker.io/library/evil\""))
    };
    until("an event of the ReplicaSet says why it has no Pod", WAIT_LIMIT, told).await?;
    kubernetes.log_step(format_args!("the ReplicaSet's event: {sentence}"));

    set(&kubernetes, WRONG).await?;
    let message = condition(&kubernetes, "Accepted", "False").await?;
    kubernetes.log_step(format_args!("Accepted: False: {message}"));
    ensure!(message.contains("allow[0].signedBy"), "it does not name the field");
    ensure!(!kubernetes.is_admitted("evil:1").await?, "the policy before does not count any more");
    let why = set(&kubernetes, "{version: 1, mode: sometimes}").await.err();
    let why = why.context("the API server takes a mode that there is not")?.to_string();
    kubernetes.log_step(format_args!(
        "what the schema forbids is refused: {}",
        why.lines().last().unwrap_or_default()
    ));
    ensure!(why.contains("spec.mode"), "it does not name the field: {why}");

    let refused = trow.set_policy("version: 1\n").await.err().context("two of them set the policy")?;
    let refused = refused.to_string();
    let why = refused.lines().find(|line| line.contains("ImagePolicy")).context(refused.clone())?;
    kubernetes.log_step(format_args!("trow policy set is refused: {why}"));
    kubernetes.kubectl("-n trow delete imagepolicy trow").await?;
    ensure!(
        !kubernetes.is_admitted("evil:1").await?,
        "without its object the policy does not count any more"
    );
    Ok(())
}
