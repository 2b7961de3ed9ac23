//! Recovery from a lost quorum, and lost blobs.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::{ClusterId, Digest, RepoName};

/// The request body of `POST recovery`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryRequest {
    /// The names or IDs of the permanently lost members.
    #[serde(default)]
    pub lost: Vec<String>,
    /// Only report what would be done. Unreachable members need not be listed in `lost`.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a recovery or of its dry run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryResponse {
    /// The names of the reachable members.
    pub survivors: Vec<String>,
    /// The names of the unreachable members.
    pub lost: Vec<String>,
    /// The survivor whose metadata the new cluster uses.
    pub source: String,
    /// The log index up to which the source has every acknowledged change. Later changes may be missing.
    pub log_id: u64,
    /// The time since which the source has seen no quorum, in RFC 3339 format. If it restarted since, its start
    /// time.
    pub no_quorum_since: String,
    /// The time of the entry `log_id`, or of one shortly before it, in RFC 3339 format. Null if it is unknown.
    #[serde(default)]
    pub complete_until: Option<String>,
    /// The content that no survivor has. Null only if the source runs a version before feature level 10 and this is
    /// not a dry run.
    pub missing: Option<MissingContent>,
    /// The survivors that were skipped as the source because their metadata is corrupt.
    #[serde(default)]
    pub corrupt: Vec<String>,
    /// The survivors whose logs were corrupt, and may have lost changes that they had acknowledged.
    #[serde(default)]
    pub incomplete_logs: Vec<String>,
    /// The steps that remain for the operator after the recovery.
    #[serde(default)]
    pub pending: Vec<String>,
    /// The ID of the new cluster. Null in a dry run.
    pub cluster_id: Option<ClusterId>,
}

/// Content that cannot be pulled after a recovery, until it is pushed again or a lost node returns with it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MissingContent {
    /// The number of blobs.
    pub blobs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The images that use these blobs.
    pub images: BTreeSet<String>,
    /// Whether `images` is truncated. Only versions before feature level 10 truncate it.
    pub more_images: bool,
}

/// The response to `GET lost`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostBlobList {
    /// Whether the response may be outdated because no quorum confirmed it. Recording a loss requires a quorum.
    pub stale: bool,
    /// Every image that cannot be pulled, as `repository:tag` or, without a tag, `repository@digest`.
    pub images: BTreeSet<String>,
    /// The lost blobs.
    pub blobs: Vec<LostBlob>,
    /// The manifests that were deleted although an index lists them.
    #[serde(default)]
    pub manifests: Vec<LostManifest>,
}

/// A platform or other manifest that an index lists, and that its repository no longer has.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostManifest {
    /// The repository.
    pub repo: RepoName,
    /// The manifest's digest.
    pub digest: Digest,
    /// The size in bytes, according to the index.
    pub size: u64,
    /// The media type, according to the index.
    pub media_type: Option<String>,
    /// The names of the index.
    pub images: BTreeSet<String>,
}

/// How to repair an index that has lost a manifest.
pub const LOST_MANIFESTS_ADVICE: &str = "restore the manifest with `trow undelete REPO@DIGEST` or `trow lost repair \
    BACKUP`, push it again, or delete the index by its digest";

/// A blob with no replica on any member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostBlob {
    /// The blob digest.
    pub digest: Digest,
    /// The size in bytes.
    pub size: u64,
    /// The repositories that link the blob.
    pub repos: Vec<RepoName>,
    /// The repositories with a deleted but restorable image that references the blob.
    #[serde(default)]
    pub deleted_in: BTreeSet<RepoName>,
    /// The images that reference the blob. Empty if they were deleted.
    pub images: BTreeSet<String>,
}

/// Returns what an operator must repeat after a restore or a recovery that lacks the changes `since` a time, and the
/// revocations since `revoked_until`.
pub fn steps_to_repeat(since: &str, revoked_until: &str) -> Vec<String> {
    vec![
        format!(
            "Repeat every revocation since {revoked_until}. Revoked tokens, blocked users, deleted robot accounts, \
             rotated secrets, revoked approvals and deleted trust roots work again."
        ),
        format!("Repeat the changes to policies and accounts since {since}."),
        "Repeat the pushes, deletions and purges since then. Newer images are missing, and deleted ones are back."
            .to_owned(),
    ]
}
