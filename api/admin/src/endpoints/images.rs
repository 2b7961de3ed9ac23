//! Deleting and restoring images.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::images::{ImageChanges, ImagePurgeResponse, TagHistoryEntry, WorkloadList};
use crate::types::target::Target;

/// Deletes a tag, a manifest or a repository.
///
/// Requires a login with `delete` permission. A whole repository and `force` require `admin`.
/// Repeat the request until the response reports `done`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteImages {
    /// `REPO`, `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    pub image: Target,
    /// Also delete immutable tags and images that are in use.
    #[serde(default)]
    pub force: bool,
    /// Report the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}
endpoint!(DeleteImages: DELETE "images", Access::PerRepository, Empty => Json<ImageChanges>);

/// Undoes a deletion.
///
/// Requires a login with `create` and `delete` permission, and fails with 409 if the image would exceed a quota.
/// Administrators are exempt from quotas, and can also restore a whole repository.
/// Repeat the request until the response reports `done`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndeleteImages {
    /// `REPO`, `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    pub image: Target,
    /// Report the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}
endpoint!(UndeleteImages: POST "images/undelete", Access::PerRepository, Empty => Json<ImageChanges>);

/// Deletes an image and its blobs permanently.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeImages {
    /// `REPO`, `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    pub image: Target,
    /// Purge only this blob instead of all blobs of the image.
    pub layer: Option<Digest>,
    /// Also purge other images that share the blobs.
    #[serde(default)]
    pub with_shared: bool,
    /// Also purge immutable tags and images that are in use.
    #[serde(default)]
    pub force: bool,
    /// Report the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}
endpoint!(PurgeImages: POST "images/purge", Access::ADMIN, Empty => Json<ImagePurgeResponse>);

/// Lists the members that may still have purged files.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListPendingPurges {}
endpoint!(ListPendingPurges: GET "images/purge", Access::VIEW, Empty => Json<Vec<String>>);

/// Returns the history of a tag, newest first.
///
/// Without `create`, `delete` or `view` permission, deleted tags and untagged images are omitted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetTagHistory {
    /// `REPO:TAG`, without the registry host.
    pub image: Target,
}
endpoint!(GetTagHistory: GET "images/history", Access::PerRepository, Empty => Json<Vec<TagHistoryEntry>>);

/// Restores a tag to an earlier digest.
///
/// Requires a login with `push` permission to move the tag, and with `create` and `delete` to restore anything that
/// was deleted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreTag {
    /// `REPO:TAG`, without the registry host.
    pub image: Target,
    /// The digest to restore. The default is the previous one.
    pub to: Option<Digest>,
}
endpoint!(RestoreTag: POST "images/restore", Access::PerRepository, Empty => Json<TagHistoryEntry>);

/// Lists the Kubernetes workloads that use an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListImageUsers {
    /// A repository or an image, with or without the registry host.
    pub image: String,
}
endpoint!(ListImageUsers: GET "images/users", Access::VIEW, Empty => Json<WorkloadList>);
