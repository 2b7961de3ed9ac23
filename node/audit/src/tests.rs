//! Trails on real files, given what apply and requests would give them.

mod changes;
mod requests;

use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;
use trow_api_admin::audit::filter::Filter;
use trow_cluster::call::PeerCall;
use trow_raft_state::journal::{Change, Image, ImageAction, Record};
use trow_raft_types::clock;
use trow_raft_types::{Digest, NodeId, Origin};

use super::peers::{AuditClient, AuditPeerError, QueryScope};
use super::query::Query;
use super::*;

pub(crate) const CLUSTER: ClusterId = ClusterId(7);
const SETTINGS: AuditSettings = AuditSettings {
    pulls: true,
    addresses: true,
    keep: Duration::from_secs(3600),
    max_size: 1 << 30,
    stdout: false,
};

pub(crate) struct Node {
    pub audit: Arc<Audit>,
    dir: TempDir,
}

impl Node {
    pub(crate) fn new() -> Node {
        Node::with(SETTINGS)
    }

    fn with(settings: AuditSettings) -> Node {
        let dir = TempDir::new().unwrap();
        Node { audit: Audit::open(dir.path(), "n", settings).unwrap(), dir }
    }

    /// As after kill -9: what was queued is lost.
    fn restart(&mut self) {
        self.audit = Audit::open(self.dir.path(), "n", self.audit.settings).unwrap();
    }

    pub(crate) fn apply(&self, after: u64, through: u64, records: Vec<Record>) {
        self.audit.applied(Batch { cluster: CLUSTER, after, through, records });
    }

    /// Applies entries of which each is a push.
    pub(crate) fn push(&self, after: u64, through: u64) {
        self.apply(after, through, (after + 1..=through).map(|index| pushed(index, &["v1"])).collect());
    }

    fn write(&self) {
        self.audit.flush_and_prune(clock::now());
    }

    fn files(&self, kind: &str) -> Vec<PathBuf> {
        let all = std::fs::read_dir(self.dir.path().join(kind)).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            all.filter(|path| path.extension().is_some_and(|end| end == "jsonl")).collect();
        files.sort();
        files
    }

    fn size(&self, kind: &str) -> u64 {
        self.files(kind).iter().map(|path| path.metadata().unwrap().len()).sum()
    }
}

/// A push of these tags; of a digest without any.
pub(crate) fn pushed(index: u64, tags: &[&str]) -> Record {
    let image = |tag| Image {
        repo: "team/app".parse().unwrap(),
        tag,
        digest: Digest::sha256(b""),
        kind: Default::default(),
    };
    let tags = tags.iter().map(|tag| tag.parse().ok()).chain(tags.is_empty().then_some(None));
    Record {
        index,
        now: clock::now(),
        actor: "alice".to_owned(),
        node: None,
        origin: Origin::new("7c9e", "10.1.2.3", "docker/29.4.0", "trow.example.com"),
        changes: tags.map(|tag| Change::Image(image(tag), ImageAction::Pushed)).collect(),
    }
}

/// A cluster of these members. `None` stands for one that does not answer.
pub(crate) fn trails(nodes: &[Option<&Node>]) -> AuditClient {
    let audits: Vec<_> = nodes.iter().map(|node| node.map(|node| node.audit.clone())).collect();
    let members = (0..nodes.len() as u64).map(|at| (NodeId(at), format!("n{}", at + 1))).collect();
    let roster = QueryScope { members, replaced: Vec::new(), cluster: CLUSTER };
    AuditClient {
        scope: Arc::new(move || Ok(roster.clone())),
        send: Arc::new(move |node, question| {
            let audit = audits[node.0 as usize].clone();
            Box::pin(async move {
                question
                    .handle(&audit.ok_or(AuditPeerError::Unreachable)?)
                    .await
                    .map_err(AuditPeerError::Unreadable)
            })
        }),
    }
}

async fn round(query: &mut Query) -> Vec<Value> {
    let mut out = Vec::new();
    query.begin().await.unwrap();
    while query.step(&mut out).await {}
    str::from_utf8(&out).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

pub(crate) async fn lines(nodes: &[&Node]) -> Vec<Value> {
    let nodes: Vec<_> = nodes.iter().copied().map(Some).collect();
    round(&mut Query::new(trails(&nodes), Filter::default())).await
}

fn ids_of(lines: &[Value]) -> Vec<&str> {
    lines.iter().map(|line| line["id"].as_str().unwrap()).collect()
}

fn reason(line: &Value) -> &str {
    line["data"]["reason"].as_str().unwrap_or_default()
}
