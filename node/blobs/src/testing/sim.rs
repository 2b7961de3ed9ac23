//! A simulated cluster for tests: several stores in one process, without a network or Raft.
//!
//! The nodes share one log, and each has its own metadata store. A test controls when a node applies the log and
//! whether it is reachable, and can therefore produce any order of events.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use trow_raft_consensus::Unconfirmed;
use trow_raft_consensus::collected::Collected;
use trow_raft_consensus::{Changes, ProposeError};
use trow_raft_state::StateError;
use trow_raft_state::{ApplyEntry, State, View};
use trow_raft_types::command::{LEVEL, SYSTEM};
use trow_raft_types::{
    Applied, ClusterId, Command, Digest, Envelope, Evidence, Generation, Member, MemberState, NodeId,
    Outcome, PartitionId, Planted, Rejection, RepoName,
};

use crate::ClusterState;
use crate::MetadataSource;
use crate::peer_ops::PeerOps;
use crate::store::{PersistedBlob, Store};

/// The nodes and their log.
pub struct Sim {
    log: Mutex<Vec<Envelope>>,
    seq: AtomicU64,
    nodes: Vec<SimNode>,
    me: Weak<Sim>,
    planted: Planted,
}

struct SimNode {
    id: NodeId,
    dir: tempfile::TempDir,
    state: State,
    changes: Arc<Changes>,
    collected: Arc<Collected>,
    applied: watch::Sender<u64>,
    store: Mutex<Store>,
    /// Whether the node applies commands as soon as they are committed.
    follows: AtomicBool,
    reachable: AtomicBool,
}

impl Sim {
    /// Creates a cluster of members numbered from 1, in which `owners` own every partition.
    pub fn new(nodes: u64, rf: u32, owners: &[u64], planted: Planted) -> Arc<Sim> {
        let make = |number| {
            // In memory if possible, since opening a store syncs the whole file system.
            let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
            SimNode {
                id: NodeId(number),
                state: State::open(&dir.path().join("state.redb"), planted).unwrap(),
                changes: Arc::new(Changes::default()),
                collected: Arc::default(),
                applied: watch::Sender::new(0),
                store: Mutex::new(Store::open(&dir.path().join("data"), planted).unwrap()),
                dir,
                follows: AtomicBool::new(true),
                reachable: AtomicBool::new(true),
            }
        };
        let nodes: Vec<SimNode> = (1..=nodes).map(make).collect();
        let sim = Arc::new_cyclic(|me| Sim {
            log: Mutex::default(),
            seq: AtomicU64::new(0),
            nodes,
            me: me.clone(),
            planted,
        });
        sim.commit(Command::Bootstrap { cluster: ClusterId(1), rf, level: LEVEL });
        for node in &sim.nodes {
            node.store.lock().unknown().join(ClusterId(1), &[]);
            let member = Member {
                id: node.id,
                name: format!("n{}", node.id.0),
                zone: String::new(),
                state: MemberState::Joining,
                generation: node.store.lock().generation(),
                max_level: LEVEL,
                weight: 1,
                client: String::new(),
                peer: String::new(),
            };
            sim.commit(Command::ChangeMember { member });
            sim.commit(Command::SetMemberState { node: node.id, state: MemberState::Active });
        }
        sim.assign_partitions(owners);
        sim
    }

    fn node(&self, number: u64) -> &SimNode {
        &self.nodes[number as usize - 1]
    }

    /// The node's store.
    pub fn store(&self, number: u64) -> Store {
        self.node(number).store.lock().clone()
    }

    /// Returns the node's applied metadata.
    pub fn view(&self, number: u64) -> View {
        self.node(number).state.view().unwrap()
    }

    /// Assigns every partition to `owners`.
    pub fn assign_partitions(&self, owners: &[u64]) {
        let owners: Vec<NodeId> = owners.iter().copied().map(NodeId).collect();
        // Use node 1's metadata, because tests never pause that node when they move partitions.
        let base = self.view(1).partitions_base().unwrap();
        let owners = PartitionId::all().map(|id| (id, owners.clone())).collect();
        self.commit(Command::SetPartitions { owners, base });
    }

    /// Appends a command to the log. Following nodes apply it immediately. Returns `None` if no node follows.
    pub fn commit(&self, command: Command) -> Option<Outcome> {
        self.commit_as(NodeId(1), command).map(|applied| applied.outcome)
    }

    fn commit_as(&self, node: NodeId, command: Command) -> Option<Applied> {
        let mut log = self.log.lock();
        let seq = self.seq.fetch_add(1, Ordering::Relaxed) + 1;
        log.push(Envelope {
            node,
            boot: 1,
            seq,
            now: 0,
            actor: SYSTEM.into(),
            level: 1,
            command,
            request: Default::default(),
        });
        let index = log.len();
        let mut applied = None;
        for node in self.nodes.iter().filter(|node| node.follows.load(Ordering::Relaxed)) {
            applied = node.catch_up(&log, index).pop().or(applied);
        }
        applied
    }

    /// Sets whether the node applies the log.
    pub fn set_following(&self, number: u64, follows: bool) {
        let log: MutexGuard<'_, Vec<Envelope>> = self.log.lock();
        self.node(number).follows.store(follows, Ordering::Relaxed);
        if follows {
            self.node(number).catch_up(&log, log.len());
        }
    }

    /// Sets whether other nodes can reach the node.
    pub fn set_reachable(&self, number: u64, reachable: bool) {
        self.node(number).reachable.store(reachable, Ordering::Relaxed);
    }

    /// Closes and opens the node's store, as a restart does.
    pub fn restart(&self, number: u64) -> Store {
        let node = self.node(number);
        let mut store = node.store.lock();
        *store = Store::open(&node.dir.path().join("restarting"), Planted::NONE).unwrap();
        *store = Store::open(&node.dir.path().join("data"), self.planted).unwrap();
        store.clone()
    }

    /// Returns the node's metadata handle.
    pub fn cluster_state(&self, number: u64) -> ClusterState {
        let node = self.node(number);
        ClusterState {
            me: node.id,
            source: Arc::new(NodeMetadata { sim: self.me.clone(), id: node.id }),
            applied: node.applied.subscribe(),
            changes: Arc::clone(&node.changes),
            collected: Arc::clone(&node.collected),
        }
    }

    /// Returns peer operations backed by the stores of all nodes.
    pub fn peer_ops(&self) -> PeerOps {
        let sim = self.me.clone();
        let fetch = move |node: NodeId, digest| {
            let store = sim.upgrade().unwrap().reachable(node);
            async move {
                let body = store?.open_blob(&digest, None).await.map_err(|err| err.to_string())?;
                Ok(body.map(|bytes| bytes.map_err(std::io::Error::other)).boxed())
            }
            .boxed()
        };
        let sim = self.me.clone();
        let confirm = move |node: NodeId, digests: Vec<Digest>| {
            let store = sim.upgrade().unwrap().reachable(node);
            async move {
                let store = store?;
                let mut said = Vec::new();
                for digest in digests {
                    let held = store.confirm(&digest).await.map_err(|err| err.to_string())?;
                    said.push(held.map(|held| held.evidence(node)));
                }
                Ok(said)
            }
            .boxed()
        };
        let sim = self.me.clone();
        let verify = move |node: NodeId, digest: Digest, max_age: Duration| {
            let store = sim.upgrade().unwrap().reachable(node);
            async move { Ok::<bool, String>(store?.is_intact(&digest, max_age).await) }.boxed()
        };
        let sim = self.me.clone();
        let silence = move |node| sim.upgrade()?.reachable(node).ok().map(|_| Duration::ZERO);
        PeerOps {
            fetch: Arc::new(fetch),
            confirm: Arc::new(confirm),
            verify: Arc::new(verify),
            since_contact: Arc::new(silence),
            load: Arc::new(|_| Default::default()),
        }
    }

    fn reachable(&self, node: NodeId) -> Result<Store, String> {
        let node = self.node(node.0);
        let reachable = node.reachable.load(Ordering::Relaxed);
        reachable.then(|| node.store.lock().clone()).ok_or_else(|| "unreachable".to_owned())
    }

    /// Persists `bytes` on the node.
    pub async fn persist(&self, number: u64, bytes: &Bytes) -> PersistedBlob {
        let mut staged = self.store(number).stage(None).unwrap();
        staged.write(bytes.clone()).await.unwrap();
        staged.persist(&Digest::sha256(bytes)).await.unwrap()
    }

    /// Commits a blob with evidence from `holders`, each given with a generation.
    pub fn commit_blob(&self, bytes: &Bytes, holders: &[(u64, Generation)]) -> Option<Outcome> {
        let evidence = holders
            .iter()
            .map(|(node, generation)| Evidence { node: NodeId(*node), generation: *generation });
        self.commit(Command::CommitBlob {
            repo: "team/app".parse::<RepoName>().unwrap(),
            digest: Digest::sha256(bytes),
            size: bytes.len() as u64,
            evidence: evidence.collect(),
        })
    }

    /// Persists a blob on `holders` and commits it. Retries if a store was fenced in the meantime.
    pub async fn push(&self, bytes: &Bytes, holders: &[u64]) {
        for _ in 0..5 {
            let mut evidence = Vec::new();
            for node in holders {
                evidence.push((*node, self.persist(*node, bytes).await.generation));
            }
            match self.commit_blob(bytes, &evidence) {
                Some(Outcome::Done) => return,
                Some(Outcome::Rejected(Rejection::StaleEvidence { .. })) => {}
                other => panic!("not committed: {other:?}"),
            }
        }
        panic!("the holders fence all the time");
    }

    /// The blob's file on a node.
    pub fn path(&self, number: u64, digest: &Digest) -> std::path::PathBuf {
        let hex = digest.hex();
        let blobs = self.node(number).dir.path().join("data/blobs");
        blobs.join(digest.algorithm().as_str()).join(&hex[..2]).join(hex)
    }

    /// Returns the nodes that have the blob's file.
    pub fn replicas(&self, digest: &Digest) -> BTreeSet<u64> {
        let has = |node: &&SimNode| node.store.lock().size_of(digest).is_some();
        self.nodes.iter().filter(has).map(|node| node.id.0).collect()
    }
}

impl SimNode {
    fn catch_up(&self, log: &[Envelope], to: usize) -> Vec<Applied> {
        let from = *self.applied.borrow() as usize;
        let entries: Vec<ApplyEntry> = log[from..to]
            .iter()
            .enumerate()
            .map(|(at, envelope)| ApplyEntry {
                index: (from + at) as u64 + 1,
                log_id: Bytes::new(),
                envelope: Some(envelope.clone()),
                membership: None,
            })
            .collect();
        let commands = log[from..to].iter().map(|envelope| &envelope.command);
        let applied = self.changes.track(commands, || self.state.apply(&entries)).unwrap();
        self.collected.record_entries(&entries, || self.state.view().unwrap());
        self.applied.send_replace(to as u64);
        applied
    }
}

/// Waits until `holds` returns true, and panics after `limit`.
pub async fn until(what: &str, limit: Duration, mut holds: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + limit;
    while !holds() {
        assert!(tokio::time::Instant::now() < deadline, "not within {limit:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The metadata as one node sees it.
struct NodeMetadata {
    sim: Weak<Sim>,
    id: NodeId,
}

impl MetadataSource for NodeMetadata {
    fn view(&self) -> Result<View, StateError> {
        self.sim.upgrade().unwrap().node(self.id.0).state.view()
    }

    fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>> {
        std::future::ready(Ok(self.sim.upgrade().unwrap().view(self.id.0))).boxed()
    }

    fn propose(&self, _: &str, command: Command) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        let (sim, id) = (self.sim.clone(), self.id);
        async move {
            let sim = sim.upgrade().ok_or(ProposeError::NoLeader)?;
            sim.commit_as(id, command).ok_or(ProposeError::NoLeader)
        }
        .boxed()
    }
}
