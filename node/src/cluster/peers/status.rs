//! The status of a node, as it answers a peer that asks for it.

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
    /// Where clients reach it, `host:port`.
    pub client: String,
    /// Where peers reach it, `host:port`.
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
    /// The highest feature level that it supports.
    pub max_level: u32,
    /// The version of its program; empty from a node of an earlier version.
    pub version: String,
    /// Its disk.
    pub disk: PeerDisk,
    /// Its uploads; `None` from a node of an earlier version.
    pub uploads: Option<PeerUploads>,
    /// Which copies its store lacks, and which it should not have; `None` from a node of an earlier version.
    pub counts: Option<PeerCounts>,
    /// What its cache has, and for nodes of an earlier version the same as `counts`. Only if it was asked for, and only once
    /// everything is counted.
    pub audit: Option<PeerAudit>,
    /// Its scrub; `None` from a node of an earlier version.
    pub scrub: Option<PeerScrub>,
    /// Its readiness and problems; `None` from a node of an earlier version.
    pub health: Option<PeerHealth>,
}

/// What a node reports about its own health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerHealth {
    /// Why it is not ready, as its `/readyz` says; `None` if it is ready.
    pub not_ready: Option<String>,
    /// What needs an operator's attention.
    pub problems: Vec<NodeProblem>,
}

/// A node's store compared with what the state says it should hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerCounts {
    /// Everything up to this log index is counted.
    pub index: u64,
    /// Partitions that are not counted yet. The other numbers are without them.
    pub uncounted: u64,
    /// Durable blobs that it should hold and does not.
    pub missing: u64,
    /// Their bytes.
    pub missing_bytes: u64,
    /// Copies of durable blobs that it holds and should not.
    pub strays: u64,
    /// The log index at which the oldest of these differences arose, or an earlier one.
    pub oldest: Option<u64>,
    /// In how many milliseconds nothing will be missing, if that can be estimated.
    pub done_in_ms: Option<u64>,
}

/// A node's disk; sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerDisk {
    /// Of the file system.
    pub total: u64,
    /// Available on it.
    pub free: u64,
    /// Taken by blobs.
    pub blobs: u64,
    /// `None` if the file system has no limit, and from a node of an earlier version.
    pub inodes: Option<PeerInodes>,
    /// `None` from a node of an earlier version.
    pub speed: Option<PeerSpeed>,
}

/// A node's uploads, those that it mirrors included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerUploads {
    /// Open sessions.
    pub sessions: u64,
    /// Staged bytes.
    pub bytes: u64,
}

/// The cache, and the counts in the form that nodes of an earlier version know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAudit {
    /// Durable blobs that it should hold and does not.
    pub missing: u64,
    /// Copies of durable blobs that it holds and should not.
    pub strays: u64,
    /// Blobs that it holds.
    pub count: u64,
    /// Bytes of the blobs that it holds.
    pub bytes: u64,
    /// Copies that only the cache knows.
    pub cached: u64,
    /// A sample of them for counting distinct blobs: the lowest numbers of their digests, in order. See
    /// `server/admin/distinct.rs`.
    pub cached_least: Vec<u64>,
}

/// Gives this node's status, with the audit if the argument is true. The audit covers everything that was applied, and that
/// happened to files, before the call.
pub type StatusFn = Arc<dyn Fn(bool) -> BoxFuture<'static, PeerStatus> + Send + Sync>;
