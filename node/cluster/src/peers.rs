//! Connections to the other nodes, and this node's view of them.
//!
//! This module implements both ends of the peer port: mutual TLS, the handshake that follows it, the control
//! service and the address table. Invariant: both ends of a connection have proven their node ID with their
//! key, and their knowledge of the join secret. Removed nodes and nodes of other clusters are only told why
//! they are rejected.
//!
//! `dial.rs` opens connections and `listener.rs` accepts them. `direct.rs` is a fast path for Raft.
//! `discovery.rs` finds nodes, `poll.rs` polls the members' status, and `probe.rs` looks for other clusters of
//! the same origin.

mod authorization;
mod control;
mod counted_stream;
mod dial;
mod direct;
pub mod discovery;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handshake;
mod hello;
mod hooks;
mod http;
pub mod listener;
mod local;
pub mod poll;
pub mod probe;
mod rejection_log;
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
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use trow_api_admin::types::node::PeerSpeed;
use trow_raft_consensus::metadata::Direct;
use trow_raft_consensus::{Connect, ConnectError, SinceContact};
use trow_raft_types::{ClusterId, Member, NodeId};

pub use hello::{BootstrapState, HelloResponse};
use hooks::Hooks;
pub use http::PeerHttp;
use local::LocalNode;
pub use request_context::annotate;
pub use sightings::Sighting;
pub use status::{PeerAudit, PeerCounts, PeerDisk, PeerHealth, PeerStatus, PeerUploads, StatusFn};
pub use tls::TlsError;
pub use traffic::{Direction, Kind, Traffic};

use crate::directory::ClusterDir;
use crate::identity::Identity;
use crate::origin::Replacement;

/// The settings of [`Peers`].
pub struct PeerSettings {
    /// This node's key.
    pub identity: Arc<Identity>,
    /// The credentials that the nodes of a cluster share.
    pub cluster_dir: Arc<ClusterDir>,
    /// This node as advertised to peers. `peer` is the advertised address.
    pub me: Member,
    /// `host:port` addresses for peer discovery. A DNS name may resolve to several nodes, including this one.
    pub join: Vec<String>,
    /// `host:port` overrides by node name, dialled instead of the advertised address.
    pub dial: BTreeMap<String, String>,
    /// The cluster that this node's data belongs to, if it was ever a member.
    pub cluster: Option<ClusterId>,
}

/// A handle to the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    local: Arc<LocalNode>,
    /// The addresses for peer discovery.
    join: Vec<String>,
    /// The bootstrap state included in every hello response.
    bootstrap: ArcSwap<BootstrapState>,
    /// The handlers for control requests. `None` during startup and shutdown.
    hooks: ArcSwapOption<Hooks>,
    /// A gRPC channel for each peer and kind of traffic.
    channels: Mutex<HashMap<(NodeId, Kind), Channel>>,
    direct: direct::Pools,
    http: http::Client,
    /// Whether this node was removed from the cluster.
    removed: watch::Sender<bool>,
}

impl Peers {
    /// Issues this node's certificate and starts its renewal task. Requires a Tokio runtime. Peers are dialled
    /// lazily, and control requests are served only after [`poll::start`].
    ///
    /// # Errors
    /// The cluster CA cannot sign or verify certificates.
    pub fn new(settings: PeerSettings) -> Result<Peers, TlsError> {
        let closing = CancellationToken::new();
        let identity = Arc::clone(&settings.identity);
        let tls = tls::Tls::new(identity, Arc::clone(&settings.cluster_dir), closing.clone())?;
        Ok(Peers::with_tls(settings, tls, closing))
    }

    fn with_tls(settings: PeerSettings, tls: tls::Tls, closing: CancellationToken) -> Peers {
        let local = Arc::new(LocalNode {
            table: table::PeerTable::new(settings.me.id, settings.dial),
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

    /// Returns this node's ID.
    pub fn id(&self) -> NodeId {
        self.me().id
    }

    /// Returns this node as advertised to peers.
    pub fn me(&self) -> &Member {
        &self.0.local.me
    }

    /// Returns this node's cluster ID, if known.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.0.local.cluster()
    }

    /// Sets this node's cluster ID.
    pub fn set_cluster(&self, cluster: ClusterId) {
        self.0.local.cluster.store(Arc::new(Some(cluster)));
    }

    /// Publishes `state` in hello responses. Any commitment in it must already be durable.
    pub(crate) fn set_bootstrap_state(&self, state: BootstrapState) {
        self.0.bootstrap.store(Arc::new(state));
    }

    /// Treats these nodes as members until the metadata provides the membership.
    pub(crate) fn expect_members(&self, members: &[Member]) {
        self.0.local.table.expect_members(members);
    }

    /// Returns the connector for Raft. Its channels reconnect automatically to the peer's current address.
    pub fn connect(&self) -> Connect {
        let peers = self.clone();
        Arc::new(move |node| {
            let channel = peers.channel(node, Kind::Raft);
            Box::pin(async move { channel })
        })
    }

    /// Returns the source of direct connections for latency-critical Raft calls, used if one is idle.
    pub fn direct(&self) -> Direct {
        let pools = self.0.direct.clone();
        Arc::new(move |node| pools.take(node))
    }

    fn channel(&self, node: NodeId, kind: Kind) -> Result<Channel, ConnectError> {
        let refuse = |why: &str| Err(ConnectError { node, why: why.to_owned() });
        if self.0.local.closing.is_cancelled() {
            return refuse("this node is shutting down");
        }
        let mut channels = self.0.channels.lock();
        let channel = || dial::channel(&self.0.local, node, kind);
        Ok(channels.entry((node, kind)).or_insert_with(channel).clone())
    }

    /// Returns an HTTP/1.1 client for `node` that uses the shared connection pool.
    pub fn http(&self, node: NodeId) -> PeerHttp {
        PeerHttp::new(node, self.0.http.clone())
    }

    /// Returns the time since the last contact with `node`, or `None` if this process has had none.
    pub fn since_contact(&self, node: NodeId) -> Option<Duration> {
        self.0.local.table.since_contact(node)
    }

    /// Returns [`Peers::since_contact`] as a callback for Raft.
    pub fn since_contact_fn(&self) -> SinceContact {
        let peers = self.clone();
        Arc::new(move |node| peers.since_contact(node))
    }

    /// Returns the last status of `node`, if it was in contact within `limit` and no status request has failed
    /// since. Such a node is slow to respond rather than down.
    pub fn last_status(&self, node: NodeId, limit: Duration) -> Option<PeerStatus> {
        self.0.local.table.last_status(node, limit)
    }

    /// Returns the status of each other member that sent one within `limit`. Unlike in [`Peers::last_status`], other
    /// contact does not count.
    pub fn fresh_statuses(&self, limit: Duration) -> BTreeMap<NodeId, PeerStatus> {
        self.0.local.table.fresh_statuses(limit)
    }

    /// Returns the members that have not responded to this node's last status requests, or only to small messages.
    pub fn unreachable(&self) -> Vec<NodeId> {
        self.0.local.table.unreachable(poll::UNREACHABLE_AFTER)
    }

    /// Records whether only small messages pass between this node and `node`.
    pub fn set_drops_large_packets(&self, node: NodeId, drops: bool) {
        self.0.local.table.set_drops_large_packets(node, drops);
    }

    /// Returns whether only small messages pass between this node and `node`.
    pub fn drops_large_packets(&self, node: NodeId) -> bool {
        self.0.local.table.drops_large_packets(node)
    }

    /// Returns whether `node` has recently sent a request to this node, but no status since.
    pub fn only_sends_requests(&self, node: NodeId) -> bool {
        self.0.local.table.only_sends_requests(node)
    }

    /// Returns the disk speed of each other member, if it reported one and was in contact within `limit`.
    pub fn disk_speeds(&self, limit: Duration) -> BTreeMap<NodeId, Option<PeerSpeed>> {
        let speed = |node| (node, self.last_status(node, limit).and_then(|status| status.disk.speed));
        self.0.local.table.members().into_iter().map(|member| speed(member.id)).collect()
    }

    /// Returns the counters of bytes sent to and received from peers.
    pub fn traffic(&self) -> &Traffic {
        &self.0.local.traffic
    }

    /// Returns the expiry time of this node's peer certificate, in seconds since the Unix epoch.
    pub fn certificate_expires(&self) -> Option<i64> {
        self.0.local.tls.expires()
    }

    /// Returns a receiver that becomes true when a peer reports that this node was removed. The node can rejoin
    /// only after [`crate::bootstrap::reset_node`] and a restart.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.0.removed.subscribe()
    }

    /// Returns a receiver that is set once another cluster has replaced this node's cluster.
    pub fn replaced(&self) -> watch::Receiver<Option<Replacement>> {
        self.0.local.replaced.subscribe()
    }

    /// Returns the recently seen nodes of other clusters of the same origin.
    pub fn sightings(&self) -> Vec<Sighting> {
        self.0.local.sightings.all()
    }

    /// Whether this node must reject writes, because a second cluster of the same origin has precedence.
    pub fn is_read_only(&self) -> bool {
        self.0.local.sightings.is_read_only()
    }

    /// Records that this node has replaced its cluster, or is leaving it for another one.
    pub fn set_replaced(&self, replacement: Replacement) {
        self.0.local.set_replaced(replacement);
    }

    /// Stops polling, certificate renewal, dialling and the control service.
    pub fn close(&self) {
        self.0.local.closing.cancel();
        self.0.direct.close_idle();
        // Break the reference cycle: the hooks own the metadata handle, which owns these peers.
        self.0.hooks.store(None);
    }
}
