//! Backups and restores.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::{BackupId, ClusterId};

/// `POST backups`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupDocument {
    /// Names the backup in further requests.
    pub id: BackupId,
    /// This cluster, those that it has replaced, and the one whose backup it began with.
    pub clusters: Vec<ClusterId>,
    /// What pruning needs to know of the cluster; null from a node of an earlier version.
    #[serde(default)]
    pub history: Option<ClusterHistory>,
    /// How many blobs the cluster has lost.
    #[serde(default)]
    pub lost_blobs: u64,
}

/// `GET backups`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HoldsDocument {
    /// The backups that keep garbage collection from deleting blobs.
    pub holds: Vec<HoldDocument>,
}

/// The hold of one backup.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HoldDocument {
    /// The backup.
    pub id: BackupId,
    /// When the hold expires, unless the backup renews it.
    pub expires_in_ms: u64,
}

/// Which earlier states a cluster continues, and its clock.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterHistory {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The clusters that it has replaced, each with the last log entry that it took over.
    pub replaced: Vec<(ClusterId, u64)>,
    /// The backup that it was restored from.
    pub restored_from: Option<BackupId>,
    /// The cluster's own time, which no wall clock affects.
    pub time_ms: u64,
    /// `gc.grace`.
    pub grace_ms: u64,
}

/// How far the restore of a backup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum RestoreDocument {
    /// The nodes have not founded a cluster yet.
    NoCluster,
    /// It may begin.
    Possible,
    /// The blobs may be pushed.
    Begun,
    /// It is over.
    Done {
        /// The cluster that has the backup.
        cluster_id: ClusterId,
    },
}
