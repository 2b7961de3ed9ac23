//! What two programs demand of an event. Either answers with an error otherwise, which holds up all later events.

use trow_raft_types::{Generation, Member, MemberState, NodeId, Origin};

use super::*;

const SECRET: &str = "s3cret";

/// The request that `record` leads to.
async fn request_for(record: Record, send_secret: bool) -> (Parts, Bytes) {
    let (node, mut hook, file) =
        (Node::new(), Hook::start(&[]).await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, format!("{SECRET}\n")).unwrap();
    node.apply(0, 1, vec![record]);
    deliver(EventSinkSettings { send_secret, ..hook.settings(Some(file.path())) }, &[Some(&node)], 1).await;
    hook.taken().remove(0)
}

/// By `internal/server/receiver_handlers.go` of fluxcd/notification-controller at 030df75.
#[tokio::test]
async fn flux_finds_its_receiver_and_accepts_the_signature() {
    let (head, body) = request_for(pushed(1, &["v1"]), false).await;
    // It looks the receiver up by the whole target, so nothing may be added to it.
    assert_eq!(head.uri, "/hook/0123");
    let (hash, signature) = head.headers["x-signature"].to_str().unwrap().split_once('=').unwrap();
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
    assert!(hash == "sha256" && ring::hmac::verify(&key, &body, &hex::decode(signature).unwrap()).is_ok());
    // A `resourceFilter` is given the body as JSON.
    assert!(serde_json::from_slice::<Value>(&body).unwrap().is_object());
    assert!(!head.headers.contains_key("x-webhook-secret"));
}

/// Registry, repository and tag as `pkg/webhook/cloudevents.go` of argoproj-labs/argocd-image-updater at 0849d91 finds
/// them. It refuses an event that lacks one.
async fn as_argo_reads(record: Record) -> [String; 3] {
    let (head, body) = request_for(record, true).await;
    assert_eq!(head.method, "POST");
    assert!(head.headers["content-type"].to_str().unwrap().contains("application/cloudevents+json"));
    assert_eq!(head.headers["x-webhook-secret"], SECRET);
    let event: Value = serde_json::from_slice(&body).unwrap();
    assert!(
        ["specversion", "type", "source", "subject", "id", "time"].iter().all(|key| event[key].is_string())
    );
    assert!(event["specversion"] == "1.0" && event["type"].as_str().unwrap().contains("image"));
    assert!(event["data"]["digest"].as_str().unwrap().starts_with("sha256:"));
    let data = |key: &str| event["data"][key].as_str();
    let after_colon = event["subject"].as_str().unwrap().split_once(':').map(|(_, rest)| rest);
    [data("registry"), data("repository"), data("tag").or(after_colon)].map(|found| found.unwrap().to_owned())
}

#[tokio::test]
async fn argo_cd_image_updater_reads_registry_repository_and_tag() {
    assert_eq!(as_argo_reads(pushed(1, &["v1"])).await, ["trow.example.com", "team/app", "v1"]);
}

#[tokio::test]
async fn argo_cd_image_updater_takes_a_push_by_digest_and_one_that_named_no_host() {
    let node = Member {
        id: NodeId(1),
        name: "n1".to_owned(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level: ACCESS_LEVEL,
        weight: 1,
        client: "n1:5000".to_owned(),
        peer: "n1:5001".to_owned(),
    };
    let found = as_argo_reads(Record { node: Some(node), origin: Origin::default(), ..pushed(1, &[]) }).await;
    assert!(found[0] == "n1:5000" && !found[2].is_empty(), "{found:?}");
}
