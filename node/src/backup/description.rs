//! The file that describes one backup.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trow_raft_disk::atomic_file;
use trow_raft_types::{BackupId, ClusterId, Digest};

use crate::image_layout::{Blob, LayoutError, read_json};

/// The format of backups that this version writes.
pub const FORMAT: u32 = 1;

/// What a backup is. A restore goes by `format`, `id`, `metadata` and the policy in `documents`; the rest is for people.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    /// See [`FORMAT`].
    pub format: u32,
    /// Random.
    pub id: BackupId,
    /// It has everything that was acknowledged before this time, in RFC 3339.
    pub began_at: String,
    /// The cluster that it is of.
    pub cluster_id: ClusterId,
    /// That cluster's feature level.
    pub level: u32,
    /// The last log entry that it has.
    pub log_id: u64,
    /// The file with the rows of the state.
    pub metadata: Blob,
    /// How many repositories have manifests.
    pub repositories: u64,
    /// How many manifests these have.
    pub manifests: u64,
    /// How many tags.
    pub tags: u64,
    /// How many blobs.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The blobs that the cluster had lost already.
    pub lost_blobs: Vec<Digest>,
    /// The earlier backups in the directory that have changes which the cluster lost in a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<String>,
    /// Copies of the documents that people wrote, such as `policy`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub documents: BTreeMap<String, String>,
}

impl Description {
    pub(super) fn read(path: &Path) -> Result<Description, LayoutError> {
        let found: serde_json::Value = read_json(path)?;
        if let Some(format) = found["format"].as_u64().filter(|format| *format > FORMAT.into()) {
            let why =
                format!("backup format {format} is newer than the supported format {FORMAT}; upgrade Trow");
            return Err(LayoutError::invalid(path, why));
        }
        serde_json::from_value(found).map_err(|why| LayoutError::invalid(path, why))
    }

    pub(super) fn write(&self, dir: &Path, name: &str) -> Result<(), LayoutError> {
        let write = || atomic_file::write(dir, name, &serde_json::to_vec_pretty(self)?);
        write().map_err(LayoutError::disk(&dir.join(name)))
    }
}
