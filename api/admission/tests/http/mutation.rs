//! The cases in which the mutating webhook must not change an image.

use serde_json::{Value, json};

use crate::facts::upstream;
use crate::reviews;
use crate::support::Registry;
use crate::webhook::{Webhook, first_image, set_policy};

const POLICY: &str = "version: 1\ndefault: allow\nmutate: {tagToDigest: true, mirror: trow.test}\n";

fn preloaded(image: &str) -> Value {
    let mut review = reviews::of_image(image);
    let spec = &mut review["request"]["object"]["spec"];
    spec["containers"][0]["imagePullPolicy"] = "Never".into();
    spec["volumes"] = json!([{ "name": "data", "image": { "reference": image, "pullPolicy": "Never" } }]);
    review
}

#[tokio::test]
async fn a_preloaded_image_keeps_its_name_and_is_pinned_only_for_a_requirement() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    let digest = upstream(&registry, "docker.io", "nginx");
    set_policy(&registry, POLICY).await;
    assert_eq!(webhook.mutate(&preloaded("nginx:1")).await.1, 0);

    set_policy(&registry, &format!("{POLICY}minimumReleaseAge: 3d")).await;
    let (pod, _) = webhook.mutate(&preloaded("nginx:1")).await;
    assert_eq!(first_image(&pod), format!("docker.io/library/nginx:1@{digest}"));
}

#[tokio::test]
async fn applying_the_original_manifest_again_keeps_the_running_image() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    set_policy(&registry, POLICY).await;
    registry.push_image("app", "1", "old").await;
    let (running, _) = webhook.mutate(&reviews::of_image("trow.test/app:1")).await;
    registry.push_image("app", "1", "new").await;
    registry.push_image("app", "2", "other").await;
    let update = |image| {
        let mut review = reviews::of_image(image);
        review["request"]["operation"] = "UPDATE".into();
        review["request"]["oldObject"] = running.clone();
        review
    };
    assert_eq!(webhook.mutate(&update("trow.test/app:1")).await.0, running);
    assert!(first_image(&webhook.mutate(&update("trow.test/app:2")).await.0).starts_with("trow.test/app:2@"));
}

#[tokio::test]
async fn a_rule_or_a_namespace_switches_mutation_off() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    upstream(&registry, "docker.io", "nginx");
    upstream(&registry, "quay.io", "mesh/proxy");
    let off =
        "allow: [{image: quay.io/mesh/*, mutate: false}]\nnamespaces: [{match: [operators], mutate: false}]";
    set_policy(&registry, &format!("{POLICY}{off}")).await;
    let mut review = reviews::of_image("nginx:1");
    assert_ne!(webhook.mutate(&review).await.1, 0);
    assert_eq!(webhook.mutate(&reviews::of_image("quay.io/mesh/proxy:1")).await.1, 0);
    review["request"]["namespace"] = "operators".into();
    assert_eq!(webhook.mutate(&review).await.1, 0);
}
