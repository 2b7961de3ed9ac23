//! The administration of one node in this process, with a real state and log, and without a listener.
//!
//! The tests run on one thread. They do not stop their node, and on a second thread it could take the end of the runtime
//! for a failure of consensus, which ends the process.

mod areas;
mod cache;
mod delete;
mod labels;
mod policy;
#[allow(dead_code, reason = "shared with the tests of other crates")]
#[path = "../../../chaos-tests/src/sigstore.rs"]
mod sigstore;
mod trust_roots;
mod usage;
mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures::future::BoxFuture;
use http::{Request, StatusCode, header};
use parking_lot::Mutex;
use serde_json::Value;
use tower::ServiceExt as _;
use trow_kubernetes::Origin;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Digest, Generation, Member, MemberState, NodeId, Outcome};

use super::survey::{MemberReport, Members, SurveyKind};
use areas::router;

pub(super) const TOKEN: &str = "the-admin-token";
const ME: NodeId = NodeId(1);
/// No step of a test takes longer than this.
const BOUND: Duration = Duration::from_secs(60);

/// The blobs that each node says it has.
type Held = Arc<Mutex<Vec<(NodeId, BTreeSet<Digest>)>>>;

/// A node with its administration.
pub(super) struct Node {
    pub(super) metadata: Metadata,
    held: Held,
    /// Where the policy comes from.
    pub(super) origin: Arc<Mutex<Origin>>,
    router: Router,
    _dir: tempfile::TempDir,
}

/// A reply, with its body as JSON.
pub(super) struct Reply {
    pub(super) status: StatusCode,
    log_id: Option<u64>,
    pub(super) body: Value,
}

impl Node {
    async fn start() -> Node {
        Node::born_at(trow_raft_types::command::LEVEL, Duration::ZERO).await
    }

    /// One whose program was just upgraded from level `from`, and whose cluster waits for so long until its feature level rises.
    pub(super) async fn upgrading(from: u32, level_delay: Duration) -> Node {
        let node = Node::born_at(from, level_delay).await;
        let mut applied = node.metadata.applied();
        let noted = async {
            while trow_raft_state::LevelRise::next(&node.metadata.local()).unwrap().is_none() {
                applied.changed().await.unwrap();
            }
        };
        tokio::time::timeout(BOUND, noted).await.expect("the leader notes that every member is upgraded");
        node
    }

    async fn born_at(level: u32, level_delay: Duration) -> Node {
        let dir = tempfile::tempdir().unwrap();
        let (log, data) = (dir.path().join("raft"), dir.path().join("data"));
        std::fs::create_dir_all(&log).unwrap();
        std::fs::create_dir_all(&data).unwrap();
        let settings = trow_raft_consensus::Settings {
            level_delay,
            ..trow_raft_consensus::Settings::single_node(ME, &log)
        };
        let metadata = Metadata::open(settings).await.unwrap();
        metadata.initialize(BTreeSet::from([ME])).await.unwrap();
        let member = Member {
            id: ME,
            name: "n1".into(),
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(1),
            max_level: level,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        };
        tokio::time::timeout(BOUND, metadata.bootstrap(1, vec![member])).await.unwrap();
        let held = Held::default();
        let origin = Arc::new(Mutex::new(Origin::Commands));
        let router = router(&metadata, &data, held.clone(), origin.clone());
        Node { metadata, held, origin, router, _dir: dir }
    }

    pub(super) async fn done(&self, command: Command) -> u64 {
        let applied = self.metadata.propose("test", command).await.unwrap();
        assert_eq!(applied.outcome, Outcome::Done);
        applied.index
    }

    pub(super) async fn ask(&self, method: &str, path: &str) -> Reply {
        self.ask_with(method, path, Some(TOKEN)).await
    }

    async fn ask_with(&self, method: &str, path: &str, token: Option<&str>) -> Reply {
        self.send(method, path, token, "").await
    }

    pub(super) async fn send(&self, method: &str, path: &str, token: Option<&str>, body: &str) -> Reply {
        let mut request = Request::builder().method(method).uri(format!("/-/trow/v1/{path}"));
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let asked = self.router.clone().oneshot(request.body(Body::from(body.to_owned())).unwrap());
        let reply = tokio::time::timeout(BOUND, asked).await.unwrap().unwrap();
        let log_id = reply.headers().get("trow-log-id").map(|id| id.to_str().unwrap().parse().unwrap());
        let status = reply.status();
        let body = axum::body::to_bytes(reply.into_body(), 1 << 20).await.unwrap();
        Reply { status, log_id, body: serde_json::from_slice(&body).unwrap_or_default() }
    }
}

/// Members that are all reachable, and whose responses the test sets.
#[derive(Default)]
pub(super) struct FakeMembers {
    pub(super) reports: Vec<MemberReport>,
    pub(super) held: Held,
}

impl Members for FakeMembers {
    fn survey(&self, _: SurveyKind, _: Duration) -> BoxFuture<'_, Vec<MemberReport>> {
        Box::pin(async move { self.reports.clone() })
    }

    fn is_reachable(&self, _: NodeId) -> bool {
        true
    }

    fn count_blobs(&self, _: trow_raft_types::PartitionId) -> Option<u64> {
        Some(0)
    }

    fn locate_blobs<'a>(
        &'a self,
        nodes: &'a [NodeId],
        digests: &'a [Digest],
    ) -> BoxFuture<'a, Vec<(NodeId, Vec<bool>)>> {
        Box::pin(async move {
            let held = self.held.lock();
            held.iter()
                .filter(|(node, _)| nodes.contains(node))
                .map(|(node, has)| (*node, digests.iter().map(|digest| has.contains(digest)).collect()))
                .collect()
        })
    }
}
