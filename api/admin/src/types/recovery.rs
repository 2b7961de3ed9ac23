//! Recovery from a lost quorum, and lost blobs.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::{ClusterId, Digest, RepoName};

/// `POST recovery`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryRequest {
    /// Names or ids of the members that are gone for good.
    #[serde(default)]
    pub lost: Vec<String>,
    /// Only say what would be done. The silent members need not be named then.
    #[serde(default)]
    pub dry_run: bool,
}

/// What a recovery did, or would do.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryDocument {
    /// The members that answer, by name.
    pub survivors: Vec<String>,
    /// The others.
    pub lost: Vec<String>,
    /// The survivor whose state is taken.
    pub source: String,
    /// It has every acknowledged change up to this log entry. Later ones may be missing.
    pub log_id: u64,
    /// Since when it knows of no quorum, in RFC 3339. That is its own start, if it was started since.
    pub no_quorum_since: String,
    /// What no survivor has. Null only if the source runs a version before feature level 10 and this is not a dry run.
    pub missing: Option<Missing>,
    /// The survivors that were skipped as the source because their state is corrupt.
    #[serde(default)]
    pub corrupt: Vec<String>,
    /// The survivors whose logs were corrupt, and may have lost changes that they had acknowledged.
    #[serde(default)]
    pub incomplete_logs: Vec<String>,
    /// What the operator still has to do after the recovery.
    #[serde(default)]
    pub pending: Vec<String>,
    /// The new cluster; null in a dry run.
    pub cluster_id: Option<ClusterId>,
}

/// What cannot be pulled after a recovery, until it is pushed again or a lost node comes back with it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Missing {
    /// How many blobs.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// All images that have them.
    pub images: BTreeSet<String>,
    /// Whether there are more such images. Only versions before feature level 10 cut the list.
    pub more_images: bool,
}

/// `GET lost`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostDocument {
    /// Whether no quorum confirmed this answer. Blobs are recorded as lost only with a quorum.
    pub stale: bool,
    /// Every image that cannot be pulled, as `repository:tag` or, without a tag, `repository@digest`.
    pub images: BTreeSet<String>,
    /// The lost blobs.
    pub blobs: Vec<LostBlob>,
}

/// A blob that no member has.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostBlob {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    /// The repositories that link it.
    pub repos: Vec<RepoName>,
    /// The repositories with a deleted image that needs it and can still be restored.
    #[serde(default)]
    pub deleted_in: BTreeSet<RepoName>,
    /// The images that need it; none if they were deleted.
    pub images: BTreeSet<String>,
}
