//! The file that describes one backup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trow_layout::Blob;
use trow_raft_types::{BackupId, ClusterId, Digest};

/// The backup format version that this binary writes.
pub const FORMAT: u32 = 1;

/// The description of a backup. A restore uses `format`, `id`, `metadata` and the policy in `documents`. The other
/// fields are informational.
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
    /// The earlier backups in the directory that have changes which the cluster lost in a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<String>,
    /// Copies of the user-written policies, such as `policy`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub documents: BTreeMap<String, String>,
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
