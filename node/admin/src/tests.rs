//! The administration of one node in this process, with a real state and log, and without a listener.
//!
//! The tests run on one thread. They do not stop their node, and on a second thread it could take the end of the runtime
//! for a failure of consensus, which ends the process.

mod cache;
mod delete;
mod labels;
mod policy;
mod usage;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use http::{Request, StatusCode, header};
use serde_json::Value;
use tower::ServiceExt as _;
use trow_api_admin::types::status::WebhookCaBundle;
use trow_api_oci::{AdminToken, Auth};
use trow_audit::peers::{AuditClient, AuditPeerError, QueryScope};
use trow_blobs::peers::PeerBlobs;
use trow_blobs::store::Store;
use trow_blobs::{ClusterBlobs, UploadLimits};
use trow_cache::warm::{AllNodes, Warmer};
use trow_kubernetes::Origin;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Digest, Generation, Member, MemberState, NodeId, Outcome, Planted};

use super::survey::{MemberReport, Members, SurveyKind};
use super::{Admin, router};
use crate::error::AdminError;
use crate::webhook::WebhookCa;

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
        let store = Store::open(&data, Planted::NONE).unwrap();
        let alone = |node, _| -> futures::future::BoxFuture<'static, _> {
            Box::pin(async move { Err(format!("there is no {node}")) })
        };
        let peers = PeerBlobs::new(Arc::new(alone), Arc::new(|_| None));
        let limits = UploadLimits { expiry: BOUND, max_sessions: 1, max_bytes: 1 };
        let founder = crate::recovery::ClusterReplacer::new(metadata.clone(), data, |_| ());
        let survivors = super::QuorumRecovery {
            replacer: founder.clone(),
            peers: peers.clone(),
            transport: crate::recovery::RecoveryTransport::none(),
            store: store.clone(),
            state_differs: Arc::new(|| false),
        };
        let agreed = (&metadata).into();
        let blobs =
            ClusterBlobs::new(ME, store.clone(), agreed, peers.clone(), b"secret", limits, Planted::NONE);
        let cache = trow_cache::cache::Cache::new(trow_cache::cache::CacheParts {
            me: ME,
            store: store.clone(),
            state: (&metadata).into(),
            peers: peers.clone(),
            blobs: blobs.clone(),
            registries: trow_cache::upstream::Registries::new(Default::default()),
            rules: trow_api_oci::AuthSettings::default().rules(metadata.clone()),
        });
        let all_nodes = AllNodes { state: (&metadata).into(), cache };
        let observer = crate::stats::StatsCollector {
            metadata: metadata.clone(),
            peers,
            store,
            blobs: blobs.clone(),
            tally: Default::default(),
            seen: Default::default(),
            started: 0,
        };
        let held = Held::default();
        let asked = Arc::new(Mutex::new(Origin::Commands));
        let origin = asked.clone();
        let upstreams = Arc::new(trow_api_oci::proxy::fake::FakeUpstreams::default());
        let explainer = trow_api_admission::Explainer::new(
            metadata.clone(),
            Arc::new(blobs.clone()),
            upstreams.clone(),
            Default::default(),
            Arc::new(trow_api_admission::NoNamespaces),
            &[],
            &trow_api_spec::Prefixes::default(),
        );
        let admin = Admin {
            replication: trow_replication::Replication::new(trow_replication::ReplicationParts {
                metadata: metadata.clone(),
                blobs: Arc::new(blobs.clone()),
                access: trow_api_oci::AuthSettings::default().rules(metadata.clone()),
                prefixes: Default::default(),
                remotes: Default::default(),
                via: None,
                disks: Box::new(Vec::new),
            }),
            images: super::images::Images::new(
                metadata.clone(),
                trow_blobs::gc::Settings { deletion_enabled: true, ..Default::default() },
                Default::default(),
                Arc::new(|_| Box::pin(async { Ok(Vec::new()) })),
            ),
            browse: super::browse::Browse::new(metadata.clone(), true),
            metadata: metadata.clone(),
            blobs,
            explainer,
            observer,
            usage: super::usage::Usage::new(Default::default()),
            policy_origin: Arc::new(move || Box::pin(std::future::ready(origin.lock().unwrap().clone()))),
            stateful_set: Arc::new(|| None),
            survivors,
            restore: super::Restore {
                replacer: founder,
                allow_bootstrap: Arc::new(|| Box::pin(async { Ok(()) })),
            },
            members: Arc::new(FakeMembers { held: held.clone(), reports: Vec::new() }),
            status_cache: Default::default(),
            warning_sources: Vec::new(),
            scrub: Arc::new(|_| Box::pin(async { Ok(Default::default()) })),
            hostnames: Vec::new(),
            prefixes: Default::default(),
            audit: super::audit::AuditQueries {
                logs: no_audit_logs(),
                closing: Default::default(),
                records_pulls: true,
            },
            warming: super::warm::Warming {
                warmer: Warmer::new(upstreams),
                all_nodes,
                hostnames: Vec::new(),
            },
            auth: Auth::new(trow_api_oci::auth::AuthParts {
                metadata: metadata.clone(),
                rules: trow_api_oci::AuthSettings::default().rules(metadata.clone()),
                admin_token: AdminToken::new(TOKEN),
                token_key: Arc::new(|_, _| [0; 32]),
                verifier: Arc::new(trow_api_policy::access::oidc::NoVerifier),
                audit: Arc::new(trow_api_oci::audit::NoopAuditSink),
                settings: trow_api_oci::AuthSettings::default(),
            }),
            webhook_ca: Arc::new(NoWebhook),
        };
        Node { metadata, held, origin: asked, router: router(admin), _dir: dir }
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

fn no_audit_logs() -> AuditClient {
    let scope = QueryScope { members: Vec::new(), replaced: Vec::new(), cluster: Default::default() };
    AuditClient {
        scope: Arc::new(move || Ok(scope.clone())),
        send: Arc::new(|_, _| Box::pin(async { Err(AuditPeerError::Unreachable) })),
    }
}

struct NoWebhook;

#[async_trait::async_trait]
impl WebhookCa for NoWebhook {
    fn bundle(&self, _: &trow_raft_state::View) -> Result<WebhookCaBundle, AdminError> {
        Err(AdminError::NotFound("the webhook is disabled".to_owned()))
    }

    async fn replace(&self, _: &str) -> Result<u64, AdminError> {
        Err(AdminError::NotFound("the webhook is disabled".to_owned()))
    }
}

/// Members that are all reachable, and whose responses the test sets.
#[derive(Default)]
pub(super) struct FakeMembers {
    pub(super) reports: Vec<MemberReport>,
    pub(super) held: Held,
}

#[async_trait::async_trait]
impl Members for FakeMembers {
    async fn survey(&self, _: SurveyKind, _: Duration) -> Vec<MemberReport> {
        self.reports.clone()
    }

    fn is_reachable(&self, _: NodeId) -> bool {
        true
    }

    fn count_blobs(&self, _: trow_raft_types::PartitionId) -> Option<u64> {
        Some(0)
    }

    async fn locate_blobs(&self, digests: &[Digest]) -> Vec<(NodeId, Vec<bool>)> {
        let held = self.held.lock().unwrap();
        held.iter()
            .map(|(node, has)| (*node, digests.iter().map(|digest| has.contains(digest)).collect()))
            .collect()
    }
}
