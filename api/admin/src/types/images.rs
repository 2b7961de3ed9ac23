//! Types for `gc…`, `images…` and `retention…`. Timestamps are RFC 3339.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::retention::unused::UnusedManifests;
use trow_api_policy::retention::usage::Usage;
use trow_raft_types::{Digest, RepoName, Tag};

/// The result or dry-run result of `DELETE images` and `POST images/undelete`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImageChanges {
    /// The affected manifests.
    pub manifests: Vec<Digest>,
    /// The affected tags.
    pub tags: Vec<Tag>,
    /// Child manifests of the affected indexes that cannot be restored.
    pub missing: BTreeSet<Digest>,
    /// The attachments of these manifests that are restored in other repositories.
    #[serde(default)]
    pub attachments: Vec<String>,
    /// The attachments that stay deleted, because they were deleted separately from their image.
    #[serde(default)]
    pub revoked: Vec<String>,
    /// The remaining images that cannot be pulled completely because they reference the deleted manifest.
    #[serde(default)]
    pub incomplete: Vec<String>,
    /// The platforms of a deleted index that no tag or index uses any more. They are not deleted.
    #[serde(default)]
    pub unused: UnusedManifests,
    /// False if the request must be repeated to process the rest.
    pub done: bool,
}

/// An entry of `GET images/history`: a current or previous target of a tag.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TagHistoryEntry {
    /// The manifest digest.
    pub digest: Digest,
    /// The time when the tag was set to this manifest (RFC 3339).
    pub at: Option<String>,
    /// The user who set the tag.
    pub by: String,
    /// The log index of that change.
    pub log_id: u64,
    /// `current`, `moved` or `deleted`.
    pub state: String,
    /// The time when the tag was moved or deleted (RFC 3339). Null if that is longer ago than `gc.grace`.
    pub ended_at: Option<String>,
    /// The user who moved or deleted the tag.
    pub ended_by: Option<String>,
    /// Whether the tag can be restored to this manifest.
    pub restorable: bool,
}

/// The response to `POST images/purge`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImagePurgeResponse {
    /// The purged manifests, as `repository@digest`.
    pub images: Vec<String>,
    /// The purged blobs.
    pub blobs: Vec<Digest>,
    /// The members that may still store files from this or an earlier purge.
    pub holders: Vec<String>,
}

/// The response to `GET images/users`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadList {
    /// The state of in-use tracking.
    pub running: InUseTracking,
    /// The workloads that use the image. Deleted ones are listed up to ten per digest and image name.
    pub users: Vec<ImageWorkload>,
}

/// A Kubernetes object that uses an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageWorkload {
    /// The object's kind, namespace and name.
    pub user: String,
    /// The manifest digest.
    pub digest: Digest,
    /// Milliseconds since the object disappeared. Null while it exists.
    pub gone_ms: Option<u64>,
    /// Whether the object exists, but does not run the image and will not: it is a rollback target, has finished, or
    /// names a tag that has moved.
    #[serde(default)]
    pub is_idle: bool,
}

/// The state of tracking which images are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum InUseTracking {
    /// Tracking is disabled, because `retention.running` is false.
    Off,
    /// The list of images in use is complete and current.
    Fresh,
    /// The list may be outdated, because Kubernetes is not currently reporting.
    Stale,
}

/// The response to `GET retention/plan`, or to `POST retention/plan` for a draft policy.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RetentionPlan {
    /// The state of in-use tracking.
    pub running: InUseTracking,
    /// Whether the policy has `mode: delete` and no setting disables deletion.
    pub deletes: bool,
    /// The tags and manifests that the rules select for deletion.
    pub due: Vec<PlannedDeletion>,
    /// The quotas. Only on the first page.
    pub limits: Vec<QuotaUsage>,
    /// Warnings about the policy. Only on the first page.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The `after` value for the next page. Null on the last page.
    pub next: Option<RepoName>,
}

/// A tag or manifest that a retention rule selects for deletion.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlannedDeletion {
    /// `repository:tag` or `repository@digest`.
    pub image: String,
    /// The matching rule, such as `delete[0]`.
    pub rule: String,
    /// The remaining notice period, in milliseconds.
    pub in_ms: u64,
}

/// A quota and its usage.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuotaUsage {
    /// The repository patterns that the quota covers.
    pub repos: Vec<String>,
    /// The limit in bytes.
    pub size: u64,
    /// The bytes that count towards the quota: the distinct blobs that manifests reference.
    pub used: u64,
    /// The bytes of blobs that no manifest references, from unfinished pushes. They have a separate limit of `size`.
    #[serde(default)]
    pub unreferenced: u64,
    /// The size of the unreferenced blobs in each repository that has any and is visible to the caller.
    #[serde(default)]
    pub unreferenced_in: BTreeMap<RepoName, u64>,
    /// Manifests that count although no tag or index uses them. Only in `GET quotas`, if half of the quota is used.
    #[serde(default)]
    pub unused: UnusedManifests,
}

impl From<Usage> for QuotaUsage {
    fn from(Usage { quota, used, unreferenced, unreferenced_in, .. }: Usage) -> QuotaUsage {
        let (repos, unreferenced_in) = (quota.repos.to_strings(), unreferenced_in.into_iter().collect());
        QuotaUsage {
            repos,
            size: quota.size,
            used,
            unreferenced,
            unreferenced_in,
            unused: UnusedManifests::default(),
        }
    }
}

/// The response to `GET quotas`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuotaList {
    /// The quotas, in the order of the retention policy.
    pub quotas: Vec<QuotaUsage>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The response to `GET images/expiring`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExpiringImages {
    /// Up to 500 tags and manifests, soonest first. Empty unless the retention policy deletes images.
    pub due: Vec<PlannedDeletion>,
    /// The total number.
    pub total: u64,
}

/// The response to `GET images/deleted`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeletedImages {
    /// Up to 100 tags and untagged images, most recently deleted first.
    pub deleted: Vec<DeletedImage>,
    /// The total number.
    pub total: u64,
}

/// A deleted tag or image that can be restored.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeletedImage {
    /// The tag. Null for an untagged image.
    pub tag: Option<Tag>,
    /// The manifest digest.
    pub digest: Digest,
    /// The time of the deletion (RFC 3339).
    pub at: Option<String>,
    /// The user who deleted it, or `system` for the retention policy.
    pub by: String,
    /// The time for which it can still be restored, in milliseconds.
    pub restorable_ms: u64,
}
