//! The other nodes of the cluster, as this process reaches and sees them.
//!
//! This is the peer port in both directions: mutual TLS, the greeting after it, the control service, and the table of
//! addresses. Always holds: both ends of a connection have proven their node id by their key, and that they know the join
//! secret. A node of another cluster and a removed node are told so, and get nothing else.
//!
//! A connection is opened in `dial.rs` and accepted in `listener.rs`; `direct.rs` is a short cut for consensus. `discovery.rs`
//! finds nodes, `poll.rs` asks the members how they are, and `probe.rs` looks for other clusters of the same origin.

mod control;
mod counted_stream;
mod dial;
mod direct;
pub mod discovery;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod gate;
mod greeting;
mod hello;
mod hooks;
mod http;
pub mod listener;
mod local;
pub mod poll;
pub mod probe;
mod refusals;
mod request_context;
mod sightings;
mod status;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod traffic;
mod wire;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use trow_api_admin::types::node::PeerSpeed;
use trow_raft_consensus::metadata::Direct;
use trow_raft_consensus::{Connect, ConnectError, SinceContact};
use trow_raft_types::{ClusterId, Member, NodeId};

pub use hello::{BootstrapState, HelloAnswer};
use hooks::Hooks;
pub use http::PeerHttp;
use local::LocalNode;
pub use request_context::annotate;
pub use sightings::Sighting;
pub use status::{PeerAudit, PeerCounts, PeerDisk, PeerHealth, PeerStatus, PeerUploads, StatusFn};
pub use tls::TlsError;
pub use traffic::{Direction, Kind, Traffic};

use crate::cluster::directory::ClusterDir;
use crate::cluster::identity::Identity;
use crate::cluster::replacement::Replacement;

/// The settings of [`Peers`].
pub struct PeerSettings {
    /// This node's key.
    pub identity: Arc<Identity>,
    /// What nodes of one cluster trust each other by.
    pub cluster_dir: Arc<ClusterDir>,
    /// This node as it presents itself; `peer` is the advertised address.
    pub me: Member,
    /// `host:port` addresses to find peers at. A DNS name may stand for many. This node may be among them.
    pub join: Vec<String>,
    /// Node name → `host:port` that is dialled instead of what that node advertises.
    pub dial: BTreeMap<String, String>,
    /// The cluster that this node's data belongs to, if it was ever a member.
    pub cluster: Option<ClusterId>,
}

/// The other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    local: Arc<LocalNode>,
    /// Where to find peers.
    join: Vec<String>,
    /// Part of every answer to a hello.
    bootstrap: ArcSwap<BootstrapState>,
    /// What questions are answered with; none while this node starts or ends.
    hooks: ArcSwapOption<Hooks>,
    /// A gRPC channel for each peer and kind of traffic.
    channels: Mutex<HashMap<(NodeId, Kind), Channel>>,
    direct: direct::Pools,
    http: http::Client,
    /// Whether this node was removed from the cluster.
    removed: watch::Sender<bool>,
}

impl Peers {
    /// Makes this node's certificate and starts to renew it. Must run within a runtime. No peer is dialled before it is
    /// needed, and questions are answered only after [`poll::start`].
    ///
    /// # Errors
    /// The cluster directory cannot sign or verify.
    pub fn new(settings: PeerSettings) -> Result<Peers, TlsError> {
        let closing = CancellationToken::new();
        let identity = Arc::clone(&settings.identity);
        let tls = tls::Tls::new(identity, Arc::clone(&settings.cluster_dir), closing.clone())?;
        Ok(Peers::with_tls(settings, tls, closing))
    }

    fn with_tls(settings: PeerSettings, tls: tls::Tls, closing: CancellationToken) -> Peers {
        let local = Arc::new(LocalNode {
            table: table::Table::new(settings.me.id, settings.dial),
            cluster: ArcSwap::from_pointee(settings.cluster),
            replaced: watch::Sender::new(None),
            sightings: sightings::Sightings::default(),
            me: settings.me,
            cluster_dir: settings.cluster_dir,
            tls,
            traffic: Traffic::default(),
            closing,
        });
        Peers(Arc::new(Inner {
            direct: direct::Pools::new(Arc::clone(&local)),
            http: http::client(&local),
            local,
            join: settings.join,
            bootstrap: ArcSwap::from_pointee(BootstrapState::default()),
            hooks: ArcSwapOption::empty(),
            channels: Mutex::default(),
            removed: watch::Sender::new(false),
        }))
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.me().id
    }

    /// This node as it presents itself to others.
    pub fn me(&self) -> &Member {
        &self.0.local.me
    }

    /// The cluster that this node belongs to, as far as it knows.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.0.local.cluster()
    }

    /// From now on this node belongs to `cluster`.
    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        self.0.local.cluster.store(Arc::new(Some(cluster)));
    }

    /// Presents `state` from now on. The founders in it that this node has committed to must be on its disk already.
    pub(crate) fn present(&self, state: BootstrapState) {
        self.0.bootstrap.store(Arc::new(state));
    }

    /// Takes these nodes for members until the state says who is one.
    pub(crate) fn expect_members(&self, members: &[Member]) {
        self.0.local.table.expect_members(members);
    }

    /// How consensus reaches a peer: by a channel that reconnects by itself, to wherever the peer is then.
    pub fn connect(&self) -> Connect {
        let peers = self.clone();
        Arc::new(move |node| {
            let channel = peers.channel(node, Kind::Raft);
            Box::pin(async move { channel })
        })
    }

    /// How it reaches a peer with the calls that clients wait for, whenever that is possible at once.
    pub fn direct(&self) -> Direct {
        let pools = self.0.direct.clone();
        Arc::new(move |node| pools.take(node))
    }

    fn channel(&self, node: NodeId, kind: Kind) -> Result<Channel, ConnectError> {
        let refuse = |why: &str| Err(ConnectError { node, why: why.to_owned() });
        if self.0.local.closing.is_cancelled() {
            return refuse("this node is shutting down");
        }
        let Ok(mut channels) = self.0.channels.lock() else {
            return refuse("the connection table is unavailable");
        };
        let channel = || dial::channel(&self.0.local, node, kind);
        Ok(channels.entry((node, kind)).or_insert_with(channel).clone())
    }

    /// HTTP/1.1 to `node`, on connections that all callers share.
    pub fn http(&self, node: NodeId) -> PeerHttp {
        PeerHttp::new(node, self.0.http.clone())
    }

    /// How long `node` has been silent; `None` if it was not heard of in this process.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.0.local.table.silence(node)
    }

    /// [`Peers::silence`] as consensus takes it.
    pub fn silence_fn(&self) -> SinceContact {
        let peers = self.clone();
        Arc::new(move |node| peers.silence(node))
    }

    /// The last status of `node`, if it was heard of within `limit` and no question to it has failed since. Such a node is
    /// late with an answer, and not gone.
    pub fn last_status(&self, node: NodeId, limit: Duration) -> Option<PeerStatus> {
        self.0.local.table.last_status(node, limit)
    }

    /// How fast the disk of each other member is, as far as it said so and was heard of within `limit`.
    pub fn disk_speeds(&self, limit: Duration) -> BTreeMap<NodeId, Option<PeerSpeed>> {
        let speed = |node| (node, self.last_status(node, limit).and_then(|status| status.disk.speed));
        self.0.local.table.members().into_iter().map(|member| speed(member.id)).collect()
    }

    /// Bytes that went to and came from peers, by kind.
    pub fn traffic(&self) -> &Traffic {
        &self.0.local.traffic
    }

    /// When the certificate that this node presents to others expires, in seconds since 1970.
    pub fn certificate_expires(&self) -> Option<i64> {
        self.0.local.tls.expires()
    }

    /// Turns true when a peer says that this node was removed from the cluster. It can come back only after
    /// [`crate::cluster::bootstrap::forget`] and a new start.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.0.removed.subscribe()
    }

    /// Has a value once this node's cluster was replaced by another one.
    pub fn replaced(&self) -> watch::Receiver<Option<Replacement>> {
        self.0.local.replaced.subscribe()
    }

    /// The nodes of other clusters of the same origin that were seen recently.
    pub fn sightings(&self) -> Vec<Sighting> {
        self.0.local.sightings.all()
    }

    /// Whether this node must reject writes, because a second cluster of the same origin has precedence.
    pub fn is_read_only(&self) -> bool {
        self.0.local.sightings.is_read_only()
    }

    /// Says that this node has replaced its cluster, or leaves it for another one.
    pub fn set_replaced(&self, replacement: Replacement) {
        self.0.local.learn(replacement);
    }

    /// Stops polling, renewing, dialling and answering.
    pub fn close(&self) {
        self.0.local.closing.cancel();
        self.0.direct.close_idle();
        // The hooks hold the metadata, which holds these peers to reach the others.
        self.0.hooks.store(None);
    }
}
