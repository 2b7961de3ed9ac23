//! Warnings in the cluster status.

use serde_json::json;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_raft_state::{StateError, View};
use trow_raft_types::Command;

use super::Node;

/// Warns once a retention policy is set.
pub(super) struct PolicyWarning;

impl WarningSource for PolicyWarning {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let warning = |_| Finding::warning("test", "a policy is set", "run `trow retention get`");
        Ok(view.retention()?.map(warning).into_iter().collect())
    }
}

#[tokio::test]
async fn a_warning_is_listed_in_the_status_and_is_not_a_finding() {
    let node = Node::start().await;
    assert_eq!(node.ask("GET", "status").await.body["warnings"], json!([]));
    node.done(Command::SetRetention { base: None, document: "{}".into() }).await;

    let status = node.ask("GET", "status").await.body;
    let action =
        json!({ "text": "run `trow retention get`", "command": "trow retention get", "automatic": false });
    let warning =
        json!({ "kind": "test", "severity": "warning", "text": "a policy is set", "action": action });
    assert_eq!(status["warnings"], json!([warning]));
    let verdict = status["verdict"].to_string();
    assert!(
        verdict.contains("headline") && !verdict.contains("warning") && !verdict.contains("policy"),
        "{verdict}"
    );
}
