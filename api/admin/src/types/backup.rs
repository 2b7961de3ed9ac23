//! Backups and restores.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::{BackupId, ClusterId, Digest};

/// The response to `POST backups`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BeginBackupResponse {
    /// The ID of the backup, for use in further requests.
    pub id: BackupId,
    /// The IDs of this cluster, the clusters that it replaced and the cluster that it was restored from.
    pub clusters: Vec<ClusterId>,
    /// The cluster history required for pruning. Null from a node of an earlier version.
    #[serde(default)]
    pub history: Option<ClusterHistory>,
    /// The number of lost blobs.
    #[serde(default)]
    pub lost_blobs: u64,
    /// The names of the indexes that have lost a manifest.
    #[serde(default)]
    pub incomplete_images: BTreeSet<String>,
    /// The destination that the hold locks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
}

/// The response to `GET backups`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupHoldList {
    /// The backups that keep garbage collection from deleting blobs.
    pub holds: Vec<BackupHold>,
}

/// A hold that prevents garbage collection during a backup.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupHold {
    /// The ID of the backup.
    pub id: BackupId,
    /// Milliseconds until the hold expires, unless the backup renews it.
    pub expires_in_ms: u64,
    /// The destination that the hold locks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
}

/// A cluster's ancestry and current time.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterHistory {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// The clusters that this one replaced, each with the last log entry inherited from it.
    pub replaced: Vec<(ClusterId, u64)>,
    /// The backup that the cluster was restored from.
    pub restored_from: Option<BackupId>,
    /// The cluster that wrote that backup.
    #[serde(default)]
    pub source_cluster: Option<ClusterId>,
    /// The time of the last restore or recovery in Unix milliseconds, or 0 if there was none or it is unknown.
    #[serde(default)]
    pub began_at_ms: u64,
    /// The cluster time in milliseconds, which is independent of any wall clock.
    pub time_ms: u64,
    /// The `gc.grace` setting, in milliseconds.
    pub grace_ms: u64,
}

/// The response to `GET restore`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExistingConfiguration {
    /// The cluster's own policies and accounts. Declared ones are omitted, because a restore keeps them.
    pub items: Vec<ConfigurationItem>,
}

/// A policy, an account or a similar object that a restore replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationItem {
    /// `policy`, `robot account`, `single sign-on user`, `trust root`, `cooldown approval` or `cache pin`.
    pub kind: String,
    /// Its name. A policy's is `access`, `image`, `retention` or `replication`.
    pub name: String,
    /// The digest of a policy's text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
}

impl std::fmt::Display for ConfigurationItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.digest {
            Some(_) => write!(f, "the {} {}", self.name, self.kind),
            None => write!(f, "the {} {}", self.kind, self.name),
        }
    }
}

/// The progress of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum RestoreStatus {
    /// The nodes have not bootstrapped a cluster yet.
    NoCluster,
    /// The restore can start.
    Possible,
    /// The restore has started, and its blobs can be pushed.
    Begun,
    /// The restore is complete.
    Done {
        /// The ID of the cluster that contains the restored backup.
        cluster_id: ClusterId,
    },
}
