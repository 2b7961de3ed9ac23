//! Policies that ask for labels of namespaces.

use serde_json::json;
use trow_raft_state::LevelRise;
use trow_raft_types::command::LEVEL;

use super::*;

const LABELS: &str =
    "version: 1\ndefault: allow\nnamespaces: [{match: {labels: {environment: production}}, default: deny}]";

async fn set(node: &Node, policy: &str) -> Reply {
    node.send("PUT", "policy", Some(TOKEN), policy).await
}

#[tokio::test]
async fn a_policy_that_a_member_cannot_read_yet_is_refused_with_when_it_will_be_taken() {
    let node = Node::upgrading(4, Duration::from_secs(24 * 3600)).await;
    let names_alone = "version: 1\nnamespaces: [{match: {names: [dev-*]}, mode: warn}]";
    for policy in [LABELS, names_alone] {
        let refused = set(&node, policy).await;
        let why = refused.body["errors"][0]["message"].as_str().unwrap();
        assert_eq!(refused.status, StatusCode::CONFLICT, "{why}");
        let level = format!("requires feature level 5, but the cluster is at 4: it rises to {LEVEL} in");
        assert!(why.contains(&level), "{why}");
        assert!(why.ends_with("or immediately with `trow cluster upgrade --finish`"), "{why}");
    }
    assert_eq!(node.metadata.local().policy_revision().unwrap(), None);
    let old = "version: 1\nnamespaces: [{match: [dev-*], mode: warn}]";
    assert_eq!(set(&node, old).await.status, StatusCode::OK);

    assert_eq!(node.ask("POST", "upgrade/finish").await.status, StatusCode::OK);
    assert_eq!(LevelRise::next(&node.metadata.local()).unwrap(), None);
    let done = set(&node, LABELS).await;
    let warning = done.body["warnings"][0].as_str().unwrap();
    assert_eq!(done.status, StatusCode::OK);
    assert!(
        warning.starts_with("namespace labels are unavailable") && warning.contains("kubernetes.statefulset"),
        "{warning}"
    );
}

#[tokio::test]
async fn an_explanation_goes_by_the_labels_that_are_named() {
    let node = Node::start().await;
    assert_eq!(set(&node, LABELS).await.status, StatusCode::OK);
    let explain = async |labels: Option<Value>| {
        let mut question = json!({ "images": ["quay.io/a:1"], "namespace": "team" });
        if let Some(labels) = labels {
            question["labels"] = labels;
        }
        let answer = node.send("POST", "policy/explain", Some(TOKEN), &question.to_string()).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.body);
        let decision = &answer.body["decisions"][0];
        (answer.body["labels"].clone(), decision["verdict"].clone(), decision["why"].clone())
    };
    let production = json!({ "environment": "production" });
    let (labels, verdict, _) = explain(Some(production.clone())).await;
    assert_eq!((labels, verdict), (production, json!("deny")));
    let (labels, verdict, _) = explain(Some(json!({}))).await;
    assert_eq!((labels, verdict), (json!({}), json!("allow")));
    let (labels, verdict, why) = explain(None).await;
    assert_eq!((labels, verdict), (Value::Null, json!("deny")));
    let why = why.as_str().unwrap();
    assert!(why.starts_with("the labels of namespace team are unknown: this node does not use"), "{why}");
}
