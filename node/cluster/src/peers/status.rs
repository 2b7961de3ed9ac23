//! The status that a node reports to its peers.

use std::sync::Arc;

use futures::future::BoxFuture;
use trow_api_admin::types::node::{NodeProblem, PeerInodes, PeerScrub, PeerSpeed};
use trow_raft_types::NodeId;

/// A node's own status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// Its name.
    pub name: String,
    /// Its failure domain.
    pub zone: String,
    /// Its client address, as `host:port`.
    pub client: String,
    /// Its peer address, as `host:port`.
    pub peer: String,
    /// The log index that it has applied.
    pub applied: u64,
    /// The log index that it knows to be committed.
    pub committed: u64,
    /// Its term.
    pub term: u64,
    /// The leader, as far as it knows.
    pub leader: Option<NodeId>,
    /// The state hash at `state_hash_at`.
    pub state_hash: u64,
    /// The last multiple of 16 not above `applied`.
    pub state_hash_at: u64,
    /// The state hash at `applied`; `None` from a node of an earlier version.
    pub applied_hash: Option<u64>,
    /// The highest feature level that it supports.
    pub max_level: u32,
    /// Its Trow version. Empty if the node runs an earlier version.
    pub version: String,
    /// Its disk.
    pub disk: PeerDisk,
    /// Its uploads; `None` from a node of an earlier version.
    pub uploads: Option<PeerUploads>,
    /// Its missing and surplus replicas; `None` from a node of an earlier version.
    pub counts: Option<PeerCounts>,
    /// Its cache statistics and, for nodes of an earlier version, the data of `counts`. Present only on request,
    /// and only once all partitions are counted.
    pub audit: Option<PeerAudit>,
    /// Its scrub; `None` from a node of an earlier version.
    pub scrub: Option<PeerScrub>,
    /// Its readiness and problems; `None` from a node of an earlier version.
    pub health: Option<PeerHealth>,
}

/// A node's self-reported health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerHealth {
    /// The reason why the node is not ready, as reported by `/readyz`. `None` if it is ready.
    pub not_ready: Option<String>,
    /// Problems that need an operator's attention.
    pub problems: Vec<NodeProblem>,
    /// Conditions that need attention, but do not affect the cluster's health.
    pub warnings: Vec<NodeProblem>,
    /// Whether a quorum has just confirmed a read by the node. `None` from a node of an earlier version.
    pub has_quorum: Option<bool>,
    /// The members that the node cannot reach, at least not with large packets. Set only with `has_quorum`.
    pub unreachable: Vec<NodeId>,
    /// The node's wall clock, in milliseconds since the Unix epoch. `None` from a node of an earlier version.
    pub now_ms: Option<u64>,
}

impl PeerStatus {
    /// Returns whether the node reaches a quorum. A node of an earlier version reports only whether it has a leader.
    pub fn has_quorum(&self) -> bool {
        self.health.as_ref().and_then(|health| health.has_quorum).unwrap_or(self.leader.is_some())
    }

    /// Returns whether the node reaches `member`, or `None` if its version does not report that.
    pub fn reaches(&self, member: NodeId) -> Option<bool> {
        let health = self.health.as_ref().filter(|health| health.has_quorum.is_some())?;
        Some(!health.unreachable.contains(&member))
    }

    /// Returns whether the node reports that it is ready.
    pub fn is_ready(&self) -> bool {
        self.health.as_ref().is_some_and(|health| health.not_ready.is_none())
    }
}

/// The differences between a node's store and the replicas that the metadata assigns to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerCounts {
    /// The log index up to which all changes are counted.
    pub index: u64,
    /// The number of partitions not counted yet. The other fields exclude them.
    pub uncounted: u64,
    /// The number of durable blobs that the node should store but does not.
    pub missing: u64,
    /// The total size of the missing blobs, in bytes.
    pub missing_bytes: u64,
    /// The number of surplus replicas of durable blobs.
    pub surplus: u64,
    /// The log index at which the oldest of these differences arose, or an earlier one.
    pub oldest: Option<u64>,
    /// The estimated time until no blob is missing, in milliseconds, if known.
    pub done_in_ms: Option<u64>,
}

/// A node's disk; sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerDisk {
    /// The size of the file system.
    pub total: u64,
    /// The available space.
    pub free: u64,
    /// The space used by blobs.
    pub blobs: u64,
    /// The part of that which cache eviction can free. 0 from a node of an earlier version.
    pub cached: u64,
    /// `None` if the file system has no limit, and from a node of an earlier version.
    pub inodes: Option<PeerInodes>,
    /// `None` from a node of an earlier version.
    pub speed: Option<PeerSpeed>,
}

/// A node's uploads, including those for which it is an upload replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerUploads {
    /// Open sessions.
    pub sessions: u64,
    /// Staged bytes.
    pub bytes: u64,
    /// The open sessions that it coordinates; 0 from a node of an earlier version.
    pub coordinated: u64,
}

/// Cache statistics, and the replica counts in the form that earlier versions use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAudit {
    /// The number of durable blobs that the node should store but does not.
    pub missing: u64,
    /// The number of surplus replicas of durable blobs.
    pub surplus: u64,
    /// The number of stored blobs.
    pub count: u64,
    /// The total size of the stored blobs, in bytes.
    pub bytes: u64,
    /// The number of blobs stored only as cache entries.
    pub cached: u64,
    /// A sample of the cached blobs for estimating the distinct count: the lowest numbers derived from their
    /// digests, in order. See `server/admin/distinct.rs`.
    pub cached_least: Vec<u64>,
}

/// Returns this node's status, with the audit if the argument is true. The audit reflects all entries applied
/// and all file changes made before the call.
pub type StatusFn = Arc<dyn Fn(bool) -> BoxFuture<'static, PeerStatus> + Send + Sync>;
