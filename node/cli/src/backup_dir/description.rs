//! The file that describes one backup.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trow_api_admin::types::backup::ClusterHistory;
use trow_layout::Blob;
use trow_raft_types::{BackupId, ClusterId, Digest};

/// The backup format version that this binary writes.
pub const FORMAT: u32 = 1;

/// The description of a backup. A restore uses `format`, `id`, `metadata` and `documents`. The other fields are
/// informational, or decide which backups are pruned and which files are verified.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupDescription {
    /// See [`FORMAT`].
    pub format: u32,
    /// The backup's random ID.
    pub id: BackupId,
    /// The start time in RFC 3339. The backup contains everything acknowledged before this time.
    pub began_at: String,
    /// The cluster that was backed up.
    pub cluster_id: ClusterId,
    /// That cluster's feature level.
    pub level: u32,
    /// The last log entry included.
    pub log_id: u64,
    /// The file with the rows of the metadata store.
    pub metadata: Blob,
    /// The number of repositories with manifests.
    pub repositories: u64,
    /// The number of manifests.
    pub manifests: u64,
    /// The number of tags.
    pub tags: u64,
    /// The number of blobs.
    pub blobs: u64,
    /// The total size of the blobs in bytes.
    pub bytes: u64,
    /// The blobs that the cluster had already lost.
    pub lost_blobs: Vec<Digest>,
    /// The names of the indexes that had already lost a manifest.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete_images: BTreeSet<String>,
    /// The earlier backups in the directory that have changes which the cluster lost in a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<String>,
    /// The share of the older files that the run verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_share: Option<u32>,
    /// Where the cluster came from. Earlier versions do not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// Copies of the user-written policies, such as `policy`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub documents: BTreeMap<String, String>,
}

/// Relates the cluster of a backup to the others that have written to the directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Lineage {
    /// The earlier IDs of the cluster, before its recoveries, each with the last log entry inherited from it.
    pub replaced: Vec<(ClusterId, u64)>,
    /// The backup that the cluster was restored from.
    pub restored_from: Option<BackupId>,
    /// The cluster that wrote that backup.
    pub source_cluster: Option<ClusterId>,
}

impl Lineage {
    /// Describes the cluster with this history.
    pub fn new(history: &ClusterHistory) -> Lineage {
        Lineage {
            replaced: history.replaced.clone(),
            restored_from: history.restored_from,
            source_cluster: history.source_cluster,
        }
    }

    /// Returns the last log entry inherited from a cluster, if that is an earlier ID of this one.
    pub fn inherited_from(&self, cluster: ClusterId) -> Option<u64> {
        self.replaced.iter().find(|(id, _)| *id == cluster).map(|(_, index)| *index)
    }
}

impl BackupDescription {
    pub(super) fn parse(json: &[u8]) -> Result<BackupDescription, String> {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let found: serde_json::Value = serde_json::from_slice(json).map_err(|why| why.to_string())?;
        if let Some(format) = found["format"].as_u64().filter(|format| *format > FORMAT.into()) {
            return Err(format!(
                "backup format {format} is newer than the supported format {FORMAT}; upgrade Trow"
            ));
        }
        serde_json::from_value(found).map_err(|why| why.to_string())
    }
}
