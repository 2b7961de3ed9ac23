//! Garbage collection reports.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::RepoName;

use super::file_count::FileCount;

/// `GET gc`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GcDocument {
    /// `gc.grace`.
    pub grace_ms: u64,
    /// `gc.interval`; 0 if nothing goes by itself.
    pub interval_ms: u64,
    /// How much is left of the grace before the first reclaim; null until an upgrade has begun it.
    pub begins_in_ms: Option<u64>,
    /// How many backups are running. No blob goes before they have ended.
    #[serde(default)]
    pub backups: usize,
    /// What is unused.
    #[serde(flatten)]
    pub report: Report,
    /// What untagged manifests hold; null while that is being counted.
    pub untagged: Option<Untagged>,
    /// Whether a restore is running. Nothing is collected or deleted until it ends.
    #[serde(default)]
    pub restoring: bool,
    /// The unused files of each member. Empty if the server's version does not report them.
    #[serde(default)]
    pub nodes: Vec<MemberFiles>,
}

/// The blobs that some repository has no use for, by what becomes of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Report {
    /// They go with the next run.
    pub due: Amount,
    /// Deleted manifests have them, which can still be put back.
    pub undo: Amount,
    /// Their grace is not over: a manifest may still come.
    pub waiting: Amount,
    /// Another repository uses them.
    pub shared: Amount,
    /// What can be put back, by repository.
    pub undoable: BTreeMap<RepoName, Undoable>,
    /// Garbage collection is paused until the metadata is migrated. Meanwhile foreign layers may be counted as unused.
    #[serde(default)]
    pub migration_pending: bool,
    /// The log index of this report.
    pub log_id: u64,
}

/// Some blobs, each counted once.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Amount {
    /// How many.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// What can be put back in one repository.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Undoable {
    /// Deleted manifests.
    pub manifests: u64,
    /// Moves and deletions of tags.
    pub tags: u64,
}

/// The manifests to which no tag leads, and the blobs that only they have.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Untagged {
    /// How many manifests.
    pub manifests: u64,
    /// Their blobs.
    #[serde(flatten)]
    pub held: Amount,
}

/// What a run reclaimed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Reclaimed {
    /// How many blobs.
    pub blobs: u64,
    /// Their bytes, each counted once.
    pub bytes: u64,
    /// False if its time was up before the end.
    pub done: bool,
}

/// The report of one member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberFiles {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Null if it is unreachable or too old.
    pub files: Option<FilesReport>,
    /// Whether it runs a version that does not report its files.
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
    /// How much of the grace is left for the oldest of them.
    pub unknown_expires_in_ms: Option<u64>,
    /// Files in `quarantine/`.
    pub quarantined: FileCount,
    /// False if there may be more files, because the node is behind or has not scanned its disk yet.
    pub complete: bool,
    /// Whether the files of collected blobs count as unknown, because the node has unrecovered metadata of a previous cluster.
    pub keeps_collected: bool,
    /// Why the last attempt to list or delete files failed.
    pub error: Option<String>,
    /// What this request deleted.
    pub deleted: DeletedFiles,
}

/// Files that were deleted at an operator's request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedFiles {
    /// Those that the metadata did not list.
    pub unknown: FileCount,
    /// Those in `quarantine/`.
    pub quarantined: FileCount,
    /// Those of abandoned uploads.
    #[serde(default)]
    pub uploads: FileCount,
}
