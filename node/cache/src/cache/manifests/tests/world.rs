//! Nodes that share a state and a network, in front of one registry. Their clock is the test's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tower::ServiceExt as _;
use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_blobs::MetadataSource;
use trow_blobs::peers::{PeerBlobs, Transport};
use trow_blobs::store::Store;
use trow_raft_consensus::Unconfirmed;
use trow_raft_consensus::{PeerId, ProposeError};
use trow_raft_state::StateError;
use trow_raft_state::limits::CACHED_MAX;
use trow_raft_state::{ApplyEntry, State, View};
use trow_raft_types::command::LEVEL;
use trow_raft_types::{
    Applied, ClusterId, Command, Digest, Envelope, Member, MemberState, NodeId, Outcome, Planted, Reference,
    Rejection, RepoName,
};

use super::super::{Manifests, Parts};
use super::fake::{Fake, Made};
use crate::cache::fetcher_ring::FetcherRing;
use crate::cache::listed_blobs::ListedBlobs;
use crate::cache::lists::Lists;
use crate::cache::local_blobs::LocalBlobs;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::serve_peers::manifests::{HandlerState, routes};
use crate::cooldown::{Cooldowns, ReleaseDates};
use crate::upstream::{HostSettings, Registries, UpstreamSettings};

/// The most that any single step of a test may take.
pub const BOUND: Duration = Duration::from_secs(60);
pub const FRESHNESS: Duration = Duration::from_secs(100);

pub struct World {
    pub upstream: Fake,
    pub nodes: BTreeMap<NodeId, HandlerState>,
    pub net: Arc<Net>,
    ledger: Arc<Ledger>,
    later: Arc<AtomicU64>,
    settings: UpstreamSettings,
    dir: tempfile::TempDir,
}

/// The one state, and whether it can change.
struct Ledger {
    state: State,
    index: Mutex<u64>,
    quorum: AtomicBool,
    full: AtomicBool,
    /// The time of proposals.
    now: AtomicU64,
    proposed: Mutex<Vec<Command>>,
    /// How many reads to skip, and where to announce the paused read. See [`World::pause_read`].
    pause: Mutex<Option<(usize, oneshot::Sender<PausedRead>)>>,
}

/// A read that has taken its snapshot of the state. It returns when this is dropped.
pub type PausedRead = mpsc::Sender<()>;

impl Ledger {
    fn view(&self) -> View {
        let view = self.state.view().unwrap();
        let pause = self.pause.lock().take_if(|(skip, _)| {
            let is_due = *skip == 0;
            *skip = skip.saturating_sub(1);
            is_due
        });
        if let Some((_, announce)) = pause {
            let (paused, resumed) = mpsc::channel();
            drop(announce.send(paused));
            tokio::task::block_in_place(|| resumed.recv_timeout(BOUND).ok());
        }
        view
    }

    fn propose(&self, command: Command) -> Applied {
        let mut index = self.index.lock();
        *index += 1;
        self.proposed.lock().push(command.clone());
        let level = command.level();
        let (node, seq) = (NodeId(1), *index);
        let envelope = Envelope {
            node,
            boot: 1,
            seq,
            now: self.now.load(Ordering::SeqCst),
            actor: "test".into(),
            level,
            command,
            request: Default::default(),
        };
        let log_id = Bytes::copy_from_slice(&index.to_be_bytes());
        let entry = ApplyEntry { index: *index, log_id, envelope: Some(envelope), membership: None };
        self.state.apply(&[entry]).unwrap().remove(0)
    }
}

fn agreed_state(ledger: &Arc<Ledger>) -> ClusterState {
    ClusterState {
        me: NodeId(1),
        source: ledger.clone(),
        applied: watch::Sender::new(0).subscribe(),
        changes: Arc::default(),
        collected: Arc::default(),
    }
}

impl MetadataSource for Ledger {
    fn view(&self) -> Result<View, StateError> {
        Ok(Ledger::view(self))
    }

    fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>> {
        std::future::ready(Ok(Ledger::view(self))).boxed()
    }

    fn propose(&self, _: &str, command: Command) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        let quorum = self.quorum.load(Ordering::SeqCst);
        let full = self.full.load(Ordering::SeqCst) && matches!(command, Command::PutCached { .. });
        let applied = match quorum {
            true if full => {
                let rejection = Rejection::TooMany { limit: CACHED_MAX };
                Ok(Applied { index: *self.index.lock(), outcome: Outcome::Rejected(rejection) })
            }
            true => Ok(Ledger::propose(self, command)),
            false => Err(ProposeError::NoLeader),
        };
        std::future::ready(applied).boxed()
    }
}

/// Nodes that go down, and bytes that change on the way.
#[derive(Default)]
pub struct Net {
    routers: OnceLock<BTreeMap<NodeId, Router>>,
    down: Mutex<BTreeSet<NodeId>>,
    liars: Mutex<BTreeSet<NodeId>>,
    pub calls: Mutex<Vec<String>>,
}

impl Net {
    pub fn down(&self, node: NodeId) {
        self.down.lock().insert(node);
    }

    pub fn up(&self, node: NodeId) {
        self.down.lock().remove(&node);
    }

    pub fn lies(&self, node: NodeId) {
        self.liars.lock().insert(node);
    }

    fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        let down = self.down.lock();
        down.contains(&one) || down.contains(&other)
    }

    async fn call(
        self: Arc<Self>,
        from: NodeId,
        to: NodeId,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, String> {
        self.calls.lock().push(format!("{} {}", to.0, request.uri()));
        if self.is_cut(from, to) {
            return Err("connection refused".into());
        }
        request.extensions_mut().insert(PeerId(from));
        let router = self.routers.get().unwrap()[&to].clone();
        let reply = router.oneshot(request).await.unwrap();
        if self.is_cut(from, to) {
            return Err("the connection was reset".into());
        }
        if self.liars.lock().contains(&to) {
            let (parts, body) = reply.into_parts();
            let mut bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap().to_vec();
            if let Some(last) = bytes.last_mut() {
                *last ^= 1;
            }
            return Ok(Response::from_parts(parts, bytes.into()));
        }
        Ok(reply)
    }

    fn peers(self: &Arc<Self>, me: NodeId) -> PeerBlobs {
        let (calls, heard) = (self.clone(), self.clone());
        let call: Transport = Arc::new(move |to, request| calls.clone().call(me, to, request).boxed());
        let silence = move |node| Some(if heard.is_cut(me, node) { BOUND } else { Duration::ZERO });
        PeerBlobs::new(call, Arc::new(silence))
    }
}

impl World {
    /// Of three nodes.
    pub async fn new() -> World {
        World::with(|_| ()).await
    }

    pub async fn with(change: impl FnOnce(&mut UpstreamSettings)) -> World {
        let upstream = Fake::start().await;
        let host = HostSettings {
            endpoint: format!("http://{}", upstream.address).parse().ok(),
            insecure: true,
            allow_private: true,
            freshness: FRESHNESS,
            timeout: BOUND,
            ..HostSettings::default()
        };
        let mut settings = UpstreamSettings {
            hosts: [("registry.test".parse().unwrap(), host)].into(),
            ..Default::default()
        };
        change(&mut settings);
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(&dir.path().join("state.redb"), Planted::NONE).unwrap();
        let ledger = Arc::new(Ledger {
            state,
            index: Mutex::new(0),
            quorum: AtomicBool::new(true),
            full: AtomicBool::new(false),
            now: AtomicU64::default(),
            proposed: Mutex::default(),
            pause: Mutex::default(),
        });
        let done = |command| assert_eq!(ledger.propose(command).outcome, Outcome::Done);
        done(Command::Bootstrap { cluster: ClusterId(1), rf: 3, level: LEVEL });
        let mut world = World {
            upstream,
            nodes: BTreeMap::new(),
            net: Arc::default(),
            later: Arc::default(),
            ledger: ledger.clone(),
            settings,
            dir,
        };
        for id in [1, 2, 3].map(NodeId) {
            let store = world.store(id);
            let member = Member {
                id,
                name: format!("n{}", id.0),
                zone: String::new(),
                state: MemberState::Joining,
                generation: store.generation(),
                max_level: LEVEL,
                weight: 10,
                client: String::new(),
                peer: String::new(),
            };
            done(Command::ChangeMember { member });
            done(Command::SetMemberState { node: id, state: MemberState::Active });
            let started = world.start(id, store);
            world.nodes.insert(id, started);
        }
        world.connect();
        world
    }

    fn store(&self, id: NodeId) -> Store {
        let path = self.dir.path().join(format!("n{}", id.0));
        std::fs::create_dir_all(&path).unwrap();
        Store::open(&path, Planted::NONE).unwrap()
    }

    fn start(&self, me: NodeId, store: Store) -> HandlerState {
        self.start_with(me, store, self.settings.clone())
    }

    fn start_with(&self, me: NodeId, store: Store, settings: UpstreamSettings) -> HandlerState {
        let cluster_state = agreed_state(&self.ledger);
        let peers = self.net.peers(me);
        let ring = FetcherRing::new(me, cluster_state.clone(), peers.since_contact_fn());
        let (later, start) = (self.later.clone(), Instant::now());
        let clock = Arc::new(move || start + Duration::from_millis(later.load(Ordering::SeqCst)));
        let registries = Registries::on_loopback(settings);
        let local = Arc::new(LocalManifests::new(cluster_state.clone()));
        let public = crate::cache::public::PublicContent::new(registries.clone(), cluster_state.clone());
        let manifests = Arc::new(Manifests::new(Parts {
            public: public.clone(),
            registries: registries.clone(),
            ring: ring.clone(),
            peers: peers.clone(),
            cooldowns: Cooldowns::new(
                cluster_state.clone(),
                ReleaseDates::local(registries.clone()),
                vec![(name("db").as_stored().clone(), named("2"))],
            ),
            cluster_state,
            local: local.clone(),
            clock,
        }));
        let lists =
            Lists::new(registries.clone(), ring, peers, local.clone(), manifests.clone(), public.clone());
        HandlerState {
            local_blobs: LocalBlobs::new(store, registries.clone(), public, None),
            registries,
            local_manifests: local,
            manifests,
            lists: Arc::new(lists),
        }
    }

    fn connect(&self) {
        let router = |answers: &HandlerState| routes(answers.clone());
        let routers = self.nodes.iter().map(|(id, node)| (*id, router(node))).collect();
        self.net.routers.set(routers).map_err(drop).unwrap();
    }

    /// All nodes lose what they have in memory, and are asked by the same settings but for `change`.
    pub fn restart(&mut self, change: impl FnOnce(&mut UpstreamSettings)) {
        change(&mut self.settings);
        self.roll_out(&[], |_| ());
    }

    /// The same, where `change` is made on these nodes alone.
    pub fn roll_out(&mut self, to: &[u64], change: impl FnOnce(&mut UpstreamSettings)) {
        let mut changed = self.settings.clone();
        change(&mut changed);
        self.net = Arc::default();
        let stores: Vec<_> =
            self.nodes.iter().map(|(id, node)| (*id, node.local_blobs.store.clone())).collect();
        for (id, store) in stores {
            let settings = if to.contains(&id.0) { &changed } else { &self.settings };
            let started = self.start_with(id, store, settings.clone());
            self.nodes.insert(id, started);
        }
        self.connect();
    }

    /// Time passes.
    pub fn passes(&self, seconds: u64) {
        self.later.fetch_add(seconds * 1000, Ordering::SeqCst);
    }

    /// Sets the time that later proposals carry.
    pub fn propose_at(&self, now: u64) {
        self.ledger.now.store(now, Ordering::SeqCst);
    }

    pub fn quorum(&self, there_is: bool) {
        self.ledger.quorum.store(there_is, Ordering::SeqCst);
    }

    /// The state takes no more cached manifests, or does again.
    pub fn full(&self, is_full: bool) {
        self.ledger.full.store(is_full, Ordering::SeqCst);
    }

    /// Pauses one read of the state, after letting `skip` reads pass. Needs a multi-threaded runtime.
    pub fn pause_read(&self, skip: usize) -> oneshot::Receiver<PausedRead> {
        let (announce, paused) = oneshot::channel();
        *self.ledger.pause.lock() = Some((skip, announce));
        paused
    }

    pub fn view(&self) -> View {
        self.ledger.view()
    }

    pub fn propose(&self, command: Command) -> Outcome {
        self.ledger.propose(command).outcome
    }

    /// All that was proposed so far.
    pub fn proposed(&self) -> Vec<Command> {
        self.ledger.proposed.lock().clone()
    }

    pub fn node(&self, id: u64) -> &Arc<Manifests> {
        &self.nodes[&NodeId(id)].manifests
    }

    pub fn lists(&self, id: u64) -> &Arc<Lists> {
        &self.nodes[&NodeId(id)].lists
    }

    /// The size of a blob that a manifest lists, as the node finds out.
    pub async fn listed(&self, id: u64, repo: &str, blob: &Digest) -> Result<Option<u64>, PullError> {
        let HandlerState { registries, local_manifests, manifests, .. } = self.nodes[&NodeId(id)].clone();
        let (ring, peers) = (manifests.ring.clone(), manifests.peers.clone());
        let listed = ListedBlobs { registries, ring, peers, local: local_manifests };
        soon(listed.size(&name(repo), blob)).await
    }

    /// The fetcher of the repository, and another node.
    pub fn fetcher(&self, repo: &str) -> (u64, u64) {
        let fetcher = self.node(1).ring.fetcher(name(repo).as_stored().as_str(), &[]);
        (fetcher.0, fetcher.0 % 3 + 1)
    }

    pub async fn get(&self, node: u64, repo: &str, reference: &str) -> Result<PulledManifest, PullError> {
        soon(self.node(node).manifest(&name(repo), &named(reference), false)).await
    }

    pub async fn head(&self, node: u64, repo: &str, reference: &str) -> Result<PulledManifest, PullError> {
        soon(self.node(node).manifest(&name(repo), &named(reference), true)).await
    }

    /// The tag in the state.
    pub fn tag(&self, repo: &str, tag: &str) -> Option<Digest> {
        self.view().tag(name(repo).as_stored(), &tag.parse().unwrap()).unwrap().map(|row| row.digest)
    }

    /// Waits until the state has the tag there.
    pub async fn recorded(&self, repo: &str, tag: &str, made: &Made) {
        until(|| self.tag(repo, tag) == Some(made.digest)).await;
    }

    /// Puts the blob on the node's disk, as cached and come by that name.
    pub async fn cache(&self, node: u64, content: &str, origin: &RepoName) {
        let digest = Digest::sha256(content.as_bytes());
        let mut staged = self.nodes[&NodeId(node)].local_blobs.store.stage(None).unwrap();
        staged.write(Bytes::copy_from_slice(content.as_bytes())).await.unwrap();
        staged.set_origin(Some(origin.clone()));
        staged.cache(&digest).await.unwrap();
    }
}

pub fn name(repo: &str) -> UpstreamName {
    UpstreamName::new("registry.test".parse().unwrap(), &repo.parse().unwrap()).unwrap()
}

pub fn named(text: &str) -> Reference {
    match text.parse() {
        Ok(digest) => Reference::Digest(digest),
        Err(_) => Reference::Tag(text.parse().unwrap()),
    }
}

/// Bounds a step of a test.
pub async fn soon<T>(step: impl Future<Output = T>) -> T {
    tokio::time::timeout(BOUND, step).await.expect("the step takes too long")
}

/// Waits for what comes of something in the background.
pub async fn until(mut is_so: impl FnMut() -> bool) {
    let bound = Instant::now() + BOUND;
    while !is_so() {
        assert!(Instant::now() < bound, "it never comes to it");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
