//! Reviews of Pods in namespaces that the policy tells apart by their labels.

use std::time::{Duration, Instant};

use trow_api_policy::image_policy::Labels;

use crate::reviews;
use crate::support::Registry;
use crate::webhook::{Webhook, first_image, set_policy};

const POLICY: &str = "\
version: 1
allow: [{image: quay.io/**}]
namespaces:
  - match: [other]
    mode: warn
  - match: {labels: {environment: production}}
    allow: [{image: quay.io/checked/*}]
  - match: {names: [te*], labels: {environment: test}}
    mode: warn
";

#[tokio::test]
async fn a_pod_gets_what_the_labels_of_its_namespace_allow() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    let denied = async |image: &str| webhook.validate(&reviews::of_image(image)).await;
    let answer = |answer: Result<&str, &str>| {
        let labels = |value: &str| Labels::from([("environment".to_owned(), value.to_owned())]);
        *webhook.namespaces.answer.lock() = Some(answer.map(labels).map_err(str::to_owned));
    };
    set_policy(&registry, POLICY).await;
    answer(Ok("production"));
    assert_eq!(denied("quay.io/checked/a:1").await, None);
    assert!(denied("quay.io/a:1").await.unwrap().contains("denied by default"));
    answer(Ok("other"));
    assert_eq!(denied("quay.io/a:1").await, None);
    assert!(denied("docker.io/a:1").await.is_some());
    answer(Ok("test"));
    assert_eq!(denied("docker.io/a:1").await, None, "it warns");

    answer(Err("the API server is on holiday"));
    assert_eq!(denied("quay.io/checked/a:1").await, None, "it may run anyway");
    let why = denied("quay.io/a:1").await.unwrap();
    let sentence =
        "denied by default: the labels of namespace team are unknown: the API server is on holiday";
    assert!(why.contains(sentence), "{why}");
    assert!(webhook.namespaces.asked.lock().iter().all(|asked| asked == "team"));
}

#[tokio::test]
async fn labels_that_nobody_tells_leave_time_for_the_answer() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    set_policy(&registry, POLICY).await;
    let begun = Instant::now();
    let response = webhook.ask("/validate-image?timeout=10s", &reviews::of_image("quay.io/a:1")).await;
    let why = response["status"]["message"].as_str().unwrap();
    assert!(why.contains("the labels of namespace team are unknown: timed out"), "{why}");
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_policy_without_labels_asks_for_none() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    for policy in [
        "version: 1\nallow: [{image: quay.io/**}]\nnamespaces: [{match: [te*], mode: warn}]",
        "version: 1\nnamespaces: [{match: [te*], mode: warn}, {match: {labels: {a: b}}, mode: audit}]",
        "version: 1\nnamespaces: [{match: {names: [x], labels: {a: b}}, mode: audit}]\ndefault: allow",
    ] {
        set_policy(&registry, policy).await;
        assert_eq!(webhook.validate(&reviews::of_image("quay.io/a:1")).await, None, "{policy}");
    }
    assert_eq!(*webhook.namespaces.asked.lock(), [] as [String; 0]);
}

#[tokio::test]
async fn images_are_rewritten_whatever_is_known_of_the_labels() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    registry.push_image("app", "1", "layer").await;
    let policy = "version: 1\ndefault: allow\nmutate: {tagToDigest: true}\n\
                  namespaces: [{match: {labels: {a: b}}, deny: [{image: trow.test/app}]}]";
    set_policy(&registry, policy).await;
    *webhook.namespaces.answer.lock() = Some(Err("it rains".to_owned()));
    let (pod, _) = webhook.mutate(&reviews::of_image("trow.test/app:1")).await;
    assert!(first_image(&pod).contains("@sha256:"), "{pod}");
}
