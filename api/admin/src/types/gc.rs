//! Garbage collection reports.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::RepoName;

use super::file_count::FileCount;

/// The response to `GET gc`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GcStatus {
    /// The `gc.grace` setting, in milliseconds.
    pub grace_ms: u64,
    /// The `gc.interval` setting, in milliseconds. 0 if automatic garbage collection is disabled.
    pub interval_ms: u64,
    /// Milliseconds of grace period left before the first collection. Null until an upgrade has started it.
    pub begins_in_ms: Option<u64>,
    /// The number of running backups. No blob is collected until they finish.
    #[serde(default)]
    pub backups: usize,
    /// The unused data.
    #[serde(flatten)]
    pub report: GcReport,
    /// The data referenced by untagged manifests. Null while it is being counted.
    pub untagged: Option<UntaggedUsage>,
    /// Whether a restore is running. Nothing is collected or deleted until it ends.
    #[serde(default)]
    pub restoring: bool,
    /// The unused files of each member. Empty if the server's version does not report them.
    #[serde(default)]
    pub nodes: Vec<MemberFiles>,
}

/// Blobs that are unreferenced in at least one repository, by garbage collection state.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GcReport {
    /// Blobs that the next run will delete.
    pub due: BlobTotals,
    /// Blobs referenced by deleted manifests that can still be restored.
    pub undo: BlobTotals,
    /// Blobs in their grace period, which a manifest may still reference.
    pub waiting: BlobTotals,
    /// Blobs that another repository uses.
    pub shared: BlobTotals,
    /// Changes that can be undone, by repository.
    pub undoable: BTreeMap<RepoName, UndoableCounts>,
    /// Garbage collection is paused until the metadata is migrated. Meanwhile foreign layers may be counted as unused.
    #[serde(default)]
    pub migration_pending: bool,
    /// The log index of this report.
    pub log_id: u64,
}

/// The number and total size of a set of distinct blobs.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BlobTotals {
    /// The number of blobs.
    pub blobs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// The number of changes that can be undone in one repository.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UndoableCounts {
    /// Deleted manifests.
    pub manifests: u64,
    /// Moved and deleted tags.
    pub tags: u64,
}

/// The manifests that no tag reaches, and the blobs that only they reference.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UntaggedUsage {
    /// The number of manifests.
    pub manifests: u64,
    /// The blobs that only these manifests reference.
    #[serde(flatten)]
    pub held: BlobTotals,
}

/// The result of a garbage collection run.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct GcResult {
    /// The number of blobs.
    pub blobs: u64,
    /// The total size of the deleted blobs in bytes, excluding additional replicas.
    pub bytes: u64,
    /// False if the time limit expired before the run was complete.
    pub done: bool,
}

/// One member's report on its unused blob files.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberFiles {
    /// The member's node ID.
    pub id: String,
    /// The member's name.
    pub name: String,
    /// The report. Null if the member is unreachable or its version does not support reports.
    pub files: Option<FilesReport>,
    /// Whether the member runs a version that does not report its files.
    pub too_old: bool,
}

/// The blob files of one node that the cluster does not use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FilesReport {
    /// Files of collected or purged blobs that are not deleted yet.
    pub pending: FileCount,
    /// Files that the metadata does not list.
    pub unknown: FileCount,
    /// The remaining grace period of the oldest unknown file, in milliseconds.
    pub unknown_expires_in_ms: Option<u64>,
    /// Files in `quarantine/`.
    pub quarantined: FileCount,
    /// False if there may be more files, because the node is behind or has not scanned its disk yet.
    pub complete: bool,
    /// Whether the files of collected blobs count as unknown, because the node has unrecovered metadata of a previous cluster.
    pub keeps_collected: bool,
    /// Why the last attempt to list or delete files failed.
    pub error: Option<String>,
    /// The files that this request deleted.
    pub deleted: DeletedFiles,
}

/// Files that were deleted at an operator's request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedFiles {
    /// Files that the metadata did not list.
    pub unknown: FileCount,
    /// Files in `quarantine/`.
    pub quarantined: FileCount,
    /// Files of abandoned uploads.
    #[serde(default)]
    pub uploads: FileCount,
}
