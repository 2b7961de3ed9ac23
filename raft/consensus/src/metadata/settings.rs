//! Settings for opening a [`Metadata`](super::Metadata).
//!
//! The callbacks connect it to the rest of the process, which handles addresses, TLS and discovery.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tonic::metadata::MetadataMap;
use trow_raft_disk::reserve::Reserve;
use trow_raft_state::FileOptions;
use trow_raft_state::journal::Journal;
use trow_raft_types::{Member, NodeId, Planted};

use crate::network::{Connect, ConnectError, Direct};

/// A callback that adds context, such as the request ID, to a call's headers. Runs in the proposing task.
pub type Annotate = Arc<dyn Fn(&mut MetadataMap) + Send + Sync>;

/// A callback that returns the time since the last contact with a peer, or `None` if this process has had none.
pub type SinceContact = Arc<dyn Fn(NodeId) -> Option<Duration> + Send + Sync>;

/// A callback that discovers the peers to query, given the known members. Runs before Raft starts.
pub type DiscoverPeers = Arc<dyn Fn(Vec<Member>) -> BoxFuture<'static, Vec<NodeId>> + Send + Sync>;

/// The sender of a request, authenticated by the TLS handshake. The listener inserts it into the request's
/// extensions. Requests without it are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerId(pub NodeId);

/// Describes what clients can do with this node's settings and the metadata in the view.
pub type GetKeptAccess = Arc<
    dyn Fn(
            &trow_raft_state::View,
        ) -> Result<trow_raft_types::command::KeptAccess, trow_raft_state::StateError>
        + Send
        + Sync,
>;

/// Settings for opening a [`Metadata`](super::Metadata).
#[derive(Clone)]
pub struct Settings {
    /// This node's ID.
    pub id: NodeId,
    /// The desired name, zone, weight and addresses of this node's member record. `None` leaves them unchanged.
    pub member: Option<Member>,
    /// The directory for the log, metadata store, disk reserve and boot counter, created if missing. The caller
    /// must hold the data directory's lock, so that no other process uses it.
    pub dir: PathBuf,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The election timeout. A follower campaigns after the lease (the upper bound) plus a random time in this range.
    pub election: Range<Duration>,
    /// How long a member may be unreachable before its partitions are reassigned.
    pub repair_grace: Duration,
    /// The delay between the last node's upgrade and raising the feature level, in cluster time.
    pub level_delay: Duration,
    /// Returns the permissions to store when the level rises to safe defaults.
    pub kept_access: Option<GetKeptAccess>,
    /// The interval at which the leader advances cluster time. Each tick costs an fsync on every node.
    /// Deadlines in cluster time may be late by up to this interval.
    pub tick: Duration,
    /// The log size in bytes that triggers compaction. Compaction retains the newest 12 MiB, or a quarter of
    /// the limit if that is less. A member that needs compacted entries receives a snapshot.
    pub log_limit: u64,
    /// The size of the metadata store's page cache in bytes.
    pub cache_size: usize,
    /// Whether to rebuild a corrupt or missing log. Otherwise, such a log prevents startup.
    pub repair_log: bool,
    /// The planted bug that is enabled, in a test build.
    pub planted: Planted,
    /// Connects to a peer over gRPC.
    pub connect: Connect,
    /// Provides faster direct connections for latency-critical calls.
    pub direct: Direct,
    /// Returns the time since the last contact with a peer.
    pub since_contact: SinceContact,
    /// Adds headers to proposals that are forwarded to the leader.
    pub annotate: Annotate,
    /// Discovers peers when this node needs a snapshot to start.
    pub discover_peers: DiscoverPeers,
    /// The journal that receives the changes made by applied entries.
    pub journal: Option<Arc<dyn Journal>>,
}

impl Settings {
    /// The default for [`Settings::tick`], unless shorter durations are measured in cluster time.
    pub const TICK: Duration = Duration::from_secs(60);
    /// The default for [`Settings::log_limit`]. Only tests use other values.
    pub const LOG_LIMIT: u64 = 256 << 20;
    /// The default for [`Settings::cache_size`].
    pub const CACHE_SIZE: usize = 32 << 20;

    /// Returns settings with no peers and the default timeouts, for a single-node registry or a test.
    pub fn single_node(id: NodeId, dir: impl Into<PathBuf>) -> Self {
        Settings {
            id,
            member: None,
            dir: dir.into(),
            heartbeat: Duration::from_millis(150),
            election: Duration::from_millis(500)..Duration::from_millis(800),
            repair_grace: Duration::from_secs(600),
            level_delay: Duration::ZERO,
            kept_access: None,
            tick: Settings::TICK,
            log_limit: Settings::LOG_LIMIT,
            cache_size: Settings::CACHE_SIZE,
            repair_log: false,
            planted: Planted::NONE,
            connect: Arc::new(|node| {
                let why = "this node was configured without peers".to_owned();
                Box::pin(async move { Err(ConnectError { node, why }) })
            }),
            direct: Arc::new(|_| None),
            since_contact: Arc::new(|_| None),
            annotate: Arc::new(|_| ()),
            discover_peers: Arc::new(|members| {
                let ids = members.iter().map(|member| member.id).collect();
                Box::pin(std::future::ready(ids))
            }),
            journal: None,
        }
    }

    pub(super) fn file_options(&self, reserve: &Arc<Reserve>) -> FileOptions {
        FileOptions { cache_size: self.cache_size, reserve: Some(reserve.clone()) }
    }
}
