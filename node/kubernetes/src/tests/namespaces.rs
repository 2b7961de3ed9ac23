//! Labels of namespaces, asked for and watched.

use std::collections::BTreeSet;

use serde_json::json;
use trow_api_admission::Namespaces as _;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Generation, Member, MemberState, NodeId, Outcome};

use super::*;

const NAMESPACES: &str = "/api/v1/namespaces";
const LIMIT: Duration = Duration::from_secs(60);

fn label(api: &FakeApi, namespace: &str, environment: &str) {
    let metadata = json!({ "name": namespace, "labels": { "environment": environment } });
    api.put(&format!("{NAMESPACES}/{namespace}"), json!({ "metadata": metadata }));
}

async fn environment(node: &NamespaceLabels, namespace: &str) -> Result<String, String> {
    let labels = node.labels(namespace).await?;
    Ok(labels.get("environment").cloned().unwrap_or_default())
}

/// The metadata of a cluster of one.
pub(super) async fn metadata(dir: &std::path::Path) -> Metadata {
    let me = NodeId(1);
    let metadata = Metadata::open(trow_raft_consensus::Settings::single_node(me, dir)).await.unwrap();
    metadata.initialize(BTreeSet::from([me])).await.unwrap();
    let member = Member {
        id: me,
        name: "trow-0".into(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level: trow_raft_types::command::LEVEL,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    };
    tokio::time::timeout(LIMIT, metadata.bootstrap(1, vec![member])).await.unwrap();
    metadata
}

async fn set(metadata: &Metadata, policy: &'static str) {
    let command = Command::SetPolicy { base: None, document: policy.into() };
    assert_eq!(metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
}

pub(super) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = tokio::time::Instant::now() + LIMIT;
    while !holds().await {
        assert!(tokio::time::Instant::now() < end, "{what}: not within {LIMIT:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn what_is_not_watched_is_asked_for_and_what_cannot_be_found_out_is_said() {
    let api = FakeApi::start().await;
    let node = NamespaceLabels(Kubernetes::of_fake(&api, 0));
    label(&api, "team", "test");
    assert_eq!(environment(&node, "team").await, Ok("test".to_owned()));
    label(&api, "team", "production");
    assert_eq!(environment(&node, "team").await, Ok("production".to_owned()), "nothing is remembered");
    api.put(&format!("{NAMESPACES}/bare"), json!({ "metadata": { "name": "bare" } }));
    assert_eq!(environment(&node, "bare").await, Ok(String::new()));
    assert!(environment(&node, "none").await.unwrap_err().contains("namespaces/none"));
    assert!(node.labels("../secrets").await.is_err());
    api.refuse_all(Some(403));
    assert!(environment(&node, "team").await.unwrap_err().contains("service account"));
    api.refuse_all(None);
    api.hang_up(true);
    assert!(environment(&node, "team").await.unwrap_err().contains("is unreachable"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespaces_are_watched_while_the_policy_asks_for_labels() {
    let (api, dir) = (FakeApi::start().await, tempfile::tempdir().unwrap());
    let node = NamespaceLabels(Kubernetes::of_fake(&api, 0));
    let metadata = metadata(dir.path()).await;
    label(&api, "team", "test");
    let task = tokio::spawn(NamespaceLabels(node.0.clone()).watch(metadata.clone()));
    let watched = || node.0.namespaces.is_watching();
    let reads = || api.reads(&format!("{NAMESPACES}/team"));

    set(&metadata, "version: 1\nnamespaces: [{match: {labels: {environment: test}}, mode: warn}]\n").await;
    eventually("the labels are known", async || watched()).await;
    let before = reads();
    assert_eq!(environment(&node, "team").await, Ok("test".to_owned()));
    label(&api, "team", "production");
    eventually("a change is seen", async || environment(&node, "team").await == Ok("production".to_owned()))
        .await;
    assert_eq!(reads(), before, "no review had to ask");
    api.delete(&format!("{NAMESPACES}/team"));
    eventually("it is gone", async || environment(&node, "team").await.is_err()).await;

    // An interrupted watch tells nothing any more.
    label(&api, "team", "test");
    eventually("it is back", async || environment(&node, "team").await.is_ok()).await;
    api.hang_up(true);
    eventually("old labels do not count", async || environment(&node, "team").await.is_err()).await;
    api.hang_up(false);
    eventually("it is watched again", async || watched()).await;

    set(&metadata, "version: 1\n").await;
    eventually("the watch has ended", async || !watched()).await;
    task.abort();
    metadata.shutdown().await;
}

#[tokio::test]
async fn a_bypassed_cache_does_not_serve_its_labels() {
    let api = FakeApi::start().await;
    let node = NamespaceLabels(Kubernetes::of_fake(&api, 0));
    node.0.namespaces.insert("team", [("environment".to_owned(), "test".to_owned())].into());
    label(&api, "team", "production");
    assert_eq!(environment(&node, "team").await, Ok("test".to_owned()));
    node.bypass_cache();
    assert_eq!(environment(&node, "team").await, Ok("production".to_owned()));
}
