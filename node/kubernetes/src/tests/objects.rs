//! What nodes write, and what they leave alone.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use trow_cluster::bootstrap::{BootstrapGuard as _, Denied};
use trow_cluster::directory::{self, ClusterFiles};
use trow_raft_types::NodeId;

use super::*;

const SECRET: &str = "/api/v1/namespaces/apps/secrets/trow-cluster";
const BUDGET: &str = "/apis/policy/v1/namespaces/apps/poddisruptionbudgets/trow";

#[tokio::test]
async fn nodes_that_start_together_get_the_same_keys_and_only_the_first_ones_make_them() {
    let api = FakeApi::start().await;
    let nodes: Vec<_> = (0..4).map(|ordinal| ClusterSecret(Kubernetes::of_fake(&api, ordinal))).collect();
    assert!(nodes[0].read_or_create_files().await.is_err(), "nobody knows what the StatefulSet wants");
    api.scale(0, 4);
    let why = nodes[3].read_or_create_files().await.err().unwrap();
    assert!(why.starts_with("Secret apps/trow-cluster does not exist yet"), "{why}");
    let (a, b, c) = tokio::join!(
        nodes[0].read_or_create_files(),
        nodes[1].read_or_create_files(),
        nodes[2].read_or_create_files()
    );
    let files = a.unwrap();
    assert!(files == b.unwrap() && files == c.unwrap());
    assert!(files == nodes[3].read_or_create_files().await.unwrap());
    assert_eq!(api.changes(SECRET).len(), 1);
}

#[tokio::test]
async fn a_node_without_keys_lives_and_says_what_it_waits_for() {
    let api = FakeApi::start().await;
    api.scale(0, 1);
    api.refuse_all(Some(403));
    let node = ClusterSecret(Kubernetes::of_fake(&api, 0));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster");
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let asked = async {
        let client = crate::testing::client();
        let ask = async |path: &str| client.get(format!("http://{port}{path}")).send().await;
        while ask("/healthz").await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
        let ready = ask("/readyz").await.unwrap();
        assert_eq!(ready.status(), 503);
        let said: serde_json::Value = ready.json().await.unwrap();
        let reason = said["reason"].as_str().unwrap();
        assert!(
            reason.contains("waiting for the cluster directory") && reason.contains("service account"),
            "{reason}"
        );
        api.refuse_all(None);
    };
    let (made, ()) = tokio::join!(ensure_cluster_dir(&node, &path, port), asked);
    made.unwrap();
    let files = ClusterFiles::read(&path).unwrap();
    // Later starts need no API.
    api.hang_up(true);
    ensure_cluster_dir(&node, &path, port).await.unwrap();
    assert!(files == ClusterFiles::read(&path).unwrap());
}

#[tokio::test]
async fn a_node_that_starts_takes_the_token_that_people_put_into_the_secret() {
    let api = FakeApi::start().await;
    api.scale(0, 1);
    let (node, dir) = (ClusterSecret(Kubernetes::of_fake(&api, 0)), tempfile::tempdir().unwrap());
    let path = dir.path().join("cluster");
    let made = node.read_or_create_files().await.unwrap();
    directory::write_new(&path, &made).unwrap();
    node.sync_admin_token(&path).await.unwrap();
    assert!(ClusterFiles::read(&path).unwrap() == made, "nothing changed");

    let other = ClusterFiles::generate().unwrap();
    let mut secret = api.object(SECRET).unwrap();
    secret["data"]["admin.token"] = BASE64_STANDARD.encode("a new token of enough letters").into();
    api.put(SECRET, secret);
    node.sync_admin_token(&path).await.unwrap();
    let token = directory::open(&path).unwrap().admin_token().to_owned();
    assert_eq!(token, "a new token of enough letters");

    // Keys of another cluster change nothing, and neither does an API that does not answer.
    std::fs::remove_dir_all(&path).unwrap();
    directory::write_new(&path, &other).unwrap();
    node.sync_admin_token(&path).await.unwrap();
    api.hang_up(true);
    node.sync_admin_token(&path).await.unwrap();
    assert!(ClusterFiles::read(&path).unwrap() == other);
}

#[tokio::test]
async fn a_cluster_is_born_once() {
    let api = FakeApi::start().await;
    api.scale(0, 3);
    let nodes: Vec<_> = (0..3).map(|ordinal| SecretGuard(Kubernetes::of_fake(&api, ordinal))).collect();
    let files = ClusterSecret(nodes[0].0.clone()).read_or_create_files().await.unwrap();
    let (first, second) = ([1, 2, 3].map(NodeId).into(), [4, 5, 6].map(NodeId).into());
    for node in &nodes {
        assert_eq!(node.may_bootstrap(&first).await, Ok(()));
    }
    let (a, b, c) = tokio::join!(nodes[0].record(&first), nodes[1].record(&first), nodes[2].record(&first));
    assert_eq!((a, b, c), (Ok(()), Ok(()), Ok(())));
    assert_eq!(nodes[0].record(&first).await, Ok(()), "after a restart in between");
    assert!(
        files == ClusterSecret(nodes[1].0.clone()).read_or_create_files().await.unwrap(),
        "the keys stay"
    );
    // All volumes are lost: the same Pods are new nodes.
    let Err(Denied::NeedsOperator(why)) = nodes[0].may_bootstrap(&second).await else {
        panic!("a second cluster")
    };
    assert!(
        why.contains("kubectl -n apps patch secret trow-cluster") && why.contains("/data/birth"),
        "{why}"
    );
    assert!(matches!(nodes[0].record(&second).await, Err(Denied::NeedsOperator(_))));
    assert_eq!(nodes[0].blocker(), Some(why));
    let mut secret = api.object(SECRET).unwrap();
    secret["data"].as_object_mut().unwrap().remove("birth");
    api.put(SECRET, secret);
    assert_eq!(nodes[0].record(&second).await, Ok(()));
    assert_eq!(nodes[0].blocker(), None);
    api.refuse_all(Some(503));
    assert!(matches!(nodes[0].record(&first).await, Err(Denied::Pending(_))));
}

#[tokio::test]
async fn a_node_that_is_told_to_stop_leaves_only_if_it_is_certain() {
    let api = FakeApi::start().await;
    let node = Kubernetes::of_fake(&api, 3);
    assert!(!is_scaled_down(&node).await, "the StatefulSet is gone");
    api.scale(0, 3);
    assert!(is_scaled_down(&node).await);
    api.scale(0, 0);
    assert!(!is_scaled_down(&node).await, "all stop");
    api.scale(1, 3);
    assert!(!is_scaled_down(&node).await);
    api.scale(0, 3);
    for status in [401, 403, 500] {
        api.refuse_all(Some(status));
        assert!(!is_scaled_down(&node).await, "{status}");
    }
    api.refuse_all(None);
    emit_event(&node, "Leaving", "trow-3 is moving its blobs to other nodes").await;
    let (_, _, event) = api.changes("/apis/events.k8s.io/v1/namespaces/apps/events").remove(0);
    assert_eq!((&event["regarding"]["name"], &event["reason"]), (&json!("trow"), &json!("Leaving")));
}

#[tokio::test]
async fn the_budget_is_written_when_it_differs_and_never_made() {
    let api = FakeApi::start().await;
    let node = DisruptionBudget(Kubernetes::of_fake(&api, 0));
    node.allow_evictions(1).await.unwrap();
    assert_eq!(api.object(BUDGET), None);
    api.put(BUDGET, json!({ "metadata": { "name": "trow" }, "spec": { "selector": {} } }));
    for (allowed, changes) in [(1, 1), (1, 1), (0, 2), (1, 3)] {
        node.allow_evictions(allowed).await.unwrap();
        assert_eq!(api.object(BUDGET).unwrap()["spec"], json!({ "selector": {}, "maxUnavailable": allowed }));
        assert_eq!(api.changes(BUDGET).len(), changes);
    }
    api.put(BUDGET, json!({ "metadata": { "name": "trow" }, "spec": { "minAvailable": 2 } }));
    node.allow_evictions(1).await.unwrap();
    assert_eq!(api.changes(BUDGET).len(), 3, "somebody decides otherwise");
}
