//! Who may set the policy.

use super::*;

const POLICY: &str = "version: 1\ndefault: allow\n";

#[tokio::test]
async fn a_policy_that_comes_from_an_object_is_set_nowhere_else() {
    let node = Node::start().await;
    let (object, edit) =
        ("ImagePolicy apps/trow".to_owned(), "kubectl -n apps edit imagepolicies.trow.io trow".to_owned());
    let set = async || node.send("PUT", "policy", Some(TOKEN), POLICY).await;

    *node.origin.lock() = Origin::Object { object: object.clone(), edit: edit.clone() };
    let refused = set().await;
    let why = refused.body["errors"][0]["message"].as_str().unwrap();
    assert_eq!(refused.status, StatusCode::CONFLICT, "{why}");
    assert!(why.contains(&object) && why.contains(&edit), "{why}");
    assert_eq!(node.metadata.local().policy_revision().unwrap(), None);

    // A broken API server keeps nobody from opening a policy.
    *node.origin.lock() =
        Origin::Unknown { object: object.clone(), edit: edit.clone(), why: "it is silent".to_owned() };
    let done = set().await;
    let warning = done.body["warnings"][0].as_str().unwrap();
    assert_eq!(done.status, StatusCode::OK, "{warning}");
    assert!(warning.contains("it is silent") && warning.contains(&edit), "{warning}");

    *node.origin.lock() = Origin::Commands;
    assert_eq!(set().await.body["warnings"], serde_json::json!([]));
}

#[tokio::test]
async fn an_explanation_promises_a_digest_only_where_mutation_applies() {
    let node = Node::start().await;
    let document = format!(
        "{POLICY}mutate: {{tagToDigest: true}}\nallow: [{{image: a.io/off, mutate: false}}]\n\
         namespaces: [{{match: [mesh], mutate: false}}]"
    );
    for (namespace, expected) in [("shop", [true, false]), ("mesh", [false, false])] {
        let images = ["a.io/on:1", "a.io/off:1"];
        let question = serde_json::json!({ "images": images, "namespace": namespace, "document": document });
        let body = node.send("POST", "policy/explain", Some(TOKEN), &question.to_string()).await.body;
        assert_eq!([0, 1].map(|at| body["decisions"][at]["adds_digest"] == true), expected, "{body}");
    }
}

#[tokio::test]
async fn ignored_pullers_need_a_feature_level_at_which_every_node_can_parse_them() {
    let node = Node::upgrading(trow_raft_types::command::HISTORY_LEVEL - 1, Duration::from_secs(3600)).await;
    let set = async || {
        node.send("PUT", "retention", Some(TOKEN), "version: 1\nignorePullsBy: [trivy]\n").await.status
    };
    assert_eq!(set().await, StatusCode::CONFLICT);
    assert_eq!(node.ask("POST", "upgrade/finish").await.status, StatusCode::OK);
    assert_eq!(set().await, StatusCode::OK);
}

#[tokio::test]
async fn a_policy_whose_issuer_is_not_a_url_is_not_set() {
    let node = Node::start().await;
    let document =
        format!("{POLICY}identities:\n  ci:\n    subject: a@example.com\n    issuer: “https://i.test”\n");
    let response = node.send("PUT", "policy", Some(TOKEN), &document).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert!(response.body.to_string().contains("is not a URL"), "{}", response.body);
    assert_eq!(node.metadata.local().policy_revision().unwrap(), None);
}
