//! Calls from a real metadata store to routers in this process.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::{Extension, Router};
use http::{Request, StatusCode};
use serde::Deserialize;
use tower::ServiceExt as _;
use trow_raft_consensus::{PeerId, Settings};
use trow_raft_types::command::LEVEL;
use trow_raft_types::{Command, Generation, MemberState};

use super::*;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
/// A peer whose version has none of these calls.
const OLD: NodeId = NodeId(3);
const DOWN: NodeId = NodeId(4);

#[derive(Clone, Serialize, Deserialize)]
struct GetName;

impl PeerCall for GetName {
    type Response = String;
    type Handler = &'static str;
    const METHOD: Method = Method::GET;
    const PATH: &str = "/name";
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn handle(self, name: &&'static str) -> Result<String, String> {
        Ok((*name).to_owned())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Repeat(usize);

impl PeerCall for Repeat {
    type Response = String;
    type Handler = ();
    const METHOD: Method = Method::GET;
    const PATH: &str = "/repeat/{count}";
    const TIMEOUT: Duration = Duration::from_secs(60);
    const RESPONSE_MAX: usize = 10;

    async fn handle(self, (): &()) -> Result<String, String> {
        Ok("x".repeat(self.0))
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Fail {
    why: String,
}

impl PeerCall for Fail {
    type Response = ();
    type Handler = ();
    const METHOD: Method = Method::POST;
    const PATH: &str = "/name";
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn handle(self, (): &()) -> Result<(), String> {
        Err(self.why)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Hang;

impl PeerCall for Hang {
    type Response = ();
    type Handler = ();
    const METHOD: Method = Method::GET;
    const PATH: &str = "/hang";
    const TIMEOUT: Duration = Duration::from_millis(10);

    async fn handle(self, (): &()) -> Result<(), String> {
        std::future::pending().await
    }
}

fn routes() -> Router {
    route::<GetName>("peer").merge(route::<Repeat>(())).merge(route::<Fail>(())).merge(route::<Hang>(()))
}

fn member(id: NodeId, name: &str) -> Member {
    Member {
        id,
        name: name.to_owned(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level: LEVEL,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    }
}

/// Starts a node that has not bootstrapped a cluster yet.
async fn start() -> (PeerCalls, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let metadata = Metadata::open(Settings::single_node(ME, dir.path())).await.unwrap();
    let client = PeerClient {
        transport: Arc::new(|node, request| {
            Box::pin(async move {
                let router = match node {
                    PEER => routes(),
                    OLD => Router::new(),
                    _ => return Err("connection refused".to_owned()),
                };
                Ok(router.layer(Extension(PeerId(ME))).oneshot(request).await.unwrap())
            })
        }),
        since_contact: Arc::new(|_| Some(Duration::ZERO)),
    };
    (PeerCalls::new(metadata, client), dir)
}

async fn bootstrap(metadata: &Metadata) {
    metadata.initialize(BTreeSet::from([ME])).await.unwrap();
    metadata.bootstrap(1, vec![member(ME, "d")]).await;
}

#[tokio::test]
async fn a_call_to_all_members_returns_each_outcome_in_name_order() {
    let (calls, _dir) = start().await;
    bootstrap(&calls.metadata).await;
    for (id, name) in [(PEER, "c"), (OLD, "b"), (DOWN, "a")] {
        calls.metadata.propose("test", Command::ChangeMember { member: member(id, name) }).await.unwrap();
    }
    let all = calls.call_all(GetName, &"local").await.unwrap();
    let expected = [
        (DOWN, Err(CallError::Unreachable("connection refused".to_owned()))),
        (OLD, Err(CallError::Unsupported)),
        (PEER, Ok("peer".to_owned())),
        (ME, Ok("local".to_owned())),
    ];
    assert_eq!(all.into_iter().map(|(member, result)| (member.id, result)).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_call_to_the_leader_fails_until_there_is_one() {
    let (calls, _dir) = start().await;
    assert_eq!(calls.call_leader(GetName, &"local").await, Err(CallError::NoLeader));
    bootstrap(&calls.metadata).await;
    calls.metadata.leadership_watch().wait_for(|now| now.quorum).await.unwrap();
    assert_eq!(calls.call_leader(GetName, &"local").await.unwrap(), "local");
}

#[tokio::test]
async fn a_handlers_error_is_distinct_from_a_late_or_oversized_response() {
    let (calls, _dir) = start().await;
    for node in [ME, PEER] {
        let failed = calls.call(node, Fail { why: "disk error".to_owned() }, &()).await;
        assert_eq!(failed, Err(CallError::Failed("disk error".to_owned())));
    }
    assert_eq!(calls.call(PEER, Repeat(8), &()).await.unwrap().len(), 8);
    assert!(matches!(calls.call(PEER, Repeat(9), &()).await, Err(CallError::Unreachable(_))));
    assert_eq!(calls.call(PEER, Hang, &()).await, Err(CallError::Unreachable("timed out".to_owned())));
}

#[tokio::test]
async fn a_route_serves_only_peers_and_rejects_an_invalid_request() {
    let get = |path| Request::get(path).body(Body::empty()).unwrap();
    assert_eq!(routes().oneshot(get("/repeat/2")).await.unwrap().status(), StatusCode::FORBIDDEN);

    let from_peer = routes().layer(Extension(PeerId(ME)));
    let response = from_peer.clone().oneshot(get("/repeat/2")).await.unwrap();
    assert_eq!(to_bytes(response.into_body(), 100).await.unwrap(), r#""xx""#);
    assert_eq!(from_peer.oneshot(get("/repeat/two")).await.unwrap().status(), StatusCode::BAD_REQUEST);
}
