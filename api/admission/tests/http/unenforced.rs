//! Reviews without a quorum, and policies in `warn` and `audit` mode, which never deny.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use trow_api_policy::image_policy::Labels;
use trow_raft_types::Command;

use crate::peers::Peers;
use crate::reviews;
use crate::support::{BOUND, Registry};
use crate::webhook::{Webhook, set_policy};

const MAX_STALENESS: Duration = Duration::from_millis(1);
const WARN: &str = "version: 1\nmode: warn\ndefault: deny\n";
const ENFORCE: &str = "version: 1\ndefault: deny\n";
const BY_NAMESPACE: &str = "\
version: 1
allow: [{image: quay.io/**}]
namespaces:
  - {match: [warned], mode: warn}
  - {match: [audited], mode: audit}
  - {match: {labels: {environment: test}}, mode: warn}
";

fn pod_in(namespace: &str, image: &str) -> Value {
    let mut review = reviews::of_image(image);
    review["request"]["namespace"] = namespace.into();
    review
}

async fn until(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(BOUND, wait).await.unwrap();
}

async fn lose_quorum(peers: &mut Peers, registry: &Registry) {
    peers.stop(2).await;
    until(async || !registry.metadata.leadership().quorum).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beyond_max_staleness_each_namespace_follows_its_mode() {
    let mut peers = Peers::start(2).await;
    let registry = peers.registry(1).await;
    let running = Webhook::with(&registry, MAX_STALENESS).await;
    set_policy(&registry, BY_NAMESPACE).await;
    lose_quorum(&mut peers, &registry).await;
    let restarted = Webhook::with(&registry, MAX_STALENESS).await;

    for webhook in [running, restarted] {
        let warned = webhook.ask("/validate-image", &pod_in("warned", "nginx:1")).await;
        assert_eq!(warned["allowed"], true, "{warned}");
        assert!(warned["warnings"][0].as_str().unwrap().contains("no quorum"), "{warned}");
        assert!(warned["warnings"][1].as_str().unwrap().contains("nginx"), "{warned}");
        assert!(warned["auditAnnotations"]["policy-age"].is_string(), "{warned}");
        let audited = webhook.ask("/validate-image", &pod_in("audited", "nginx:1")).await;
        assert_eq!((&audited["allowed"], &audited["warnings"]), (&json!(true), &Value::Null));

        let environment = |value: &str| Ok(Labels::from([("environment".to_owned(), value.to_owned())]));
        for (labels, is_admitted) in [
            (environment("test"), true),
            (environment("production"), false),
            (Err("timed out".to_owned()), false),
        ] {
            *webhook.namespaces.answer.lock() = Some(labels.clone());
            let denial = webhook.validate(&pod_in("shop", "quay.io/app:1")).await;
            assert_eq!(denial.is_none(), is_admitted, "{labels:?}: {denial:?}");
            assert!(denial.is_none_or(|why| why.contains("no quorum")));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_the_stored_policy_decides_and_the_user_is_warned() {
    for policy in [None, Some("version: 1\nallow: [{image: quay.io/**}]")] {
        let mut peers = Peers::start(2).await;
        let registry = peers.registry(1).await;
        if let Some(policy) = policy {
            set_policy(&registry, policy).await;
        }
        lose_quorum(&mut peers, &registry).await;
        let restarted = Webhook::start(&registry).await;
        let allowed = restarted.ask("/validate-image", &reviews::of_image("quay.io/storage/csi:1")).await;
        assert_eq!(allowed["allowed"], true, "{allowed}");
        assert!(allowed["warnings"][0].as_str().unwrap().contains("no quorum"), "{allowed}");
        let denial = restarted.validate(&reviews::of_image("nginx:1")).await;
        assert_eq!(denial.is_some_and(|why| why.contains("no rule allows")), policy.is_some());
    }
}

#[tokio::test]
async fn a_node_without_stored_state_responds_with_503() {
    let dir = tempfile::tempdir().unwrap();
    let settings = trow_raft_consensus::Settings::single_node(trow_raft_types::NodeId(1), dir.path());
    let mut registry = Registry::start().await;
    registry.metadata = trow_raft_consensus::Metadata::open(settings).await.unwrap();
    let webhook = Webhook::start(&registry).await;
    for path in ["/validate-image", "/pin-image"] {
        assert_eq!(webhook.send(path, &reviews::of_image("nginx:1")).await.status(), 503, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_is_admitted_only_if_both_the_applied_and_an_uncommitted_policy_admit_it() {
    for (applied, logged, is_admitted) in [(ENFORCE, WARN, false), (WARN, ENFORCE, false), (WARN, WARN, true)]
    {
        let mut peers = Peers::start(2).await;
        let registry = peers.registry(1).await;
        set_policy(&registry, applied).await;
        let leader = registry.metadata.leadership().leader.unwrap().0;
        let registry = peers.registry(leader).await;
        peers.stop(3 - leader).await;
        let (metadata, document) = (registry.metadata.clone(), Bytes::from_static(logged.as_bytes()));
        tokio::spawn(
            async move { metadata.propose("test", Command::SetPolicy { base: None, document }).await },
        );
        until(async || !registry.metadata.unapplied_policies().await.unwrap().is_empty()).await;

        for webhook in [Webhook::start(&registry).await, Webhook::with(&registry, MAX_STALENESS).await] {
            assert_eq!(
                webhook.validate(&reviews::of_image("nginx:1")).await.is_none(),
                is_admitted,
                "{logged}"
            );
        }
    }
}

#[tokio::test]
async fn a_malformed_review_is_denied_only_where_the_policy_is_enforced() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    let malformed = |namespace, pointer| {
        let mut review = pod_in(namespace, "quay.io/app:1");
        *review.pointer_mut(pointer).unwrap() = json!(7);
        review
    };
    *webhook.namespaces.answer.lock() = Some(Ok(Labels::new()));
    set_policy(&registry, BY_NAMESPACE).await;
    let response = webhook.ask("/validate-image", &malformed("warned", "/request/object/spec")).await;
    assert_eq!(response["allowed"], true);
    assert!(response["warnings"][0].as_str().unwrap().contains("malformed"), "{response}");
    assert!(webhook.validate(&malformed("shop", "/request/object/spec")).await.is_some());
    let without_namespace = malformed("warned", "/request/namespace");
    assert!(webhook.validate(&without_namespace).await.is_some());
    set_policy(&registry, WARN).await;
    assert_eq!(webhook.validate(&without_namespace).await, None);
}
