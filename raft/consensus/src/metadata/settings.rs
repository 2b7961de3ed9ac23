//! What a [`Metadata`](super::Metadata) is opened with.
//!
//! The functions connect it to the process around it, which knows addresses, TLS and discovery.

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

/// Adds to a call what the peer should know about its cause, such as a request's id. Runs in the task that
/// proposes.
pub type Annotate = Arc<dyn Fn(&mut MetadataMap) + Send + Sync>;

/// How long a peer has been silent; `None` when this process never heard of it.
pub type Silence = Arc<dyn Fn(NodeId) -> Option<Duration> + Send + Sync>;

/// Finds out which members can be asked, given those that are known. Runs before consensus does.
pub type Find = Arc<dyn Fn(Vec<Member>) -> BoxFuture<'static, Vec<NodeId>> + Send + Sync>;

/// Who sent a request, as the listener established it from the TLS handshake. The listener
/// inserts it into the request's extensions; a request without one is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerId(pub NodeId);

/// What a [`Metadata`](super::Metadata) is opened with.
#[derive(Clone)]
pub struct Settings {
    /// This node.
    pub id: NodeId,
    /// Name, zone, weight and addresses that this node's row should have. Without it they stay as they are.
    pub row: Option<Member>,
    /// The directory of log, state, reserve and start counter; made when missing. It belongs to
    /// this process alone: the caller holds the data directory's lock.
    pub dir: PathBuf,
    /// How often a leader speaks when it has nothing to say.
    pub heartbeat: Duration,
    /// A follower stands for election after the lease (the upper bound) and a random time in this range.
    pub election: Range<Duration>,
    /// How long a member may be silent before it loses its partitions.
    pub grace: Duration,
    /// How long after the last upgrade the feature level rises, in state time.
    pub level_delay: Duration,
    /// How often the leader advances state time, which costs an fsync on every node. Whatever is measured in
    /// state time may be late by this much.
    pub tick: Duration,
    /// The log is cut when it has this many bytes. The newest 12 MiB stay, or a quarter of a smaller limit. A
    /// member that needs what was cut is sent the state.
    pub log_limit: u64,
    /// The size of the metadata store's page cache in bytes.
    pub cache_size: usize,
    /// Whether a corrupt or missing log is rebuilt. Otherwise the node does not start with one.
    pub repair_log: bool,
    /// The wrong rule in force, in a test build.
    pub planted: Planted,
    /// How to reach a peer.
    pub connect: Connect,
    /// How to reach it faster, with the calls that clients wait for.
    pub direct: Direct,
    /// How long a peer has been silent.
    pub silence: Silence,
    /// What is added to a proposal that is forwarded to the leader.
    pub annotate: Annotate,
    /// How to find the others when this node needs their state to start.
    pub find: Find,
    /// Who is told what applied entries changed.
    pub journal: Option<Arc<dyn Journal>>,
}

impl Settings {
    /// [`Settings::tick`], unless something shorter is measured in it.
    pub const TICK: Duration = Duration::from_secs(60);
    /// [`Settings::log_limit`], unless a test wants another.
    pub const LOG_LIMIT: u64 = 256 << 20;
    /// The default for [`Settings::cache_size`].
    pub const CACHE_SIZE: usize = 32 << 20;

    /// A node that has no peers, with the default timers: a single-node registry, or a test.
    pub fn alone(id: NodeId, dir: impl Into<PathBuf>) -> Self {
        Settings {
            id,
            row: None,
            dir: dir.into(),
            heartbeat: Duration::from_millis(150),
            election: Duration::from_millis(500)..Duration::from_millis(800),
            grace: Duration::from_secs(600),
            level_delay: Duration::ZERO,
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
            silence: Arc::new(|_| None),
            annotate: Arc::new(|_| ()),
            find: Arc::new(|members| {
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
