//! The storage of a repository, for the team that uses it: quotas, retention and deleted images.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::{Permissions, Verb};
use trow_raft_types::RepoName;

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::gc::BlobTotals;
use crate::types::images::{DeletedImages, ExpiringImages, ImageChanges, QuotaList};
use crate::types::target::Target;

/// Lists quotas with their usage.
///
/// Without the `view` permission, only the quotas of repositories that the caller can push to or delete from are listed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListQuotas {
    /// List only the quotas of this repository.
    pub repo: Option<RepoName>,
}
endpoint!(ListQuotas: GET "quotas", Access::PerRepository, Empty => Json<QuotaList>);

/// Removes the blobs of unfinished pushes from a repository.
///
/// Requires `push` or `delete` permission, and fails with 409 if the repository has no quota.
/// Pushes to the repository that are in progress may fail.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FreeUnreferenced {
    /// The repository.
    pub repo: RepoName,
}
endpoint!(FreeUnreferenced: POST "quotas/free", Access::PerRepository, Empty => Json<BlobTotals>);

/// Lists the images of a repository that the retention policy is about to delete.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListExpiringImages {
    /// `REPO`, or `REPO:TAG` or `REPO@DIGEST` for one image.
    pub name: Target,
}
endpoint!(ListExpiringImages: GET "images/expiring", Access::PerRepository, Empty => Json<ExpiringImages>);

/// Lists the deleted images of a repository that can still be restored.
///
/// Requires `create` or `delete` permission, or `view`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListDeletedImages {
    /// `REPO`, or `REPO:TAG` or `REPO@DIGEST` for one image.
    pub name: Target,
}
endpoint!(ListDeletedImages: GET "images/deleted", Access::PerRepository, Empty => Json<DeletedImages>);

/// Restores one deleted tag or image.
///
/// Requires both `create` and `delete` permission. Fails with 409 if the image would exceed a quota.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreDeletedImage {
    /// `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    pub name: Target,
}
endpoint!(RestoreDeletedImage: POST "images/deleted/restore", Access::PerRepository, Empty => Json<ImageChanges>);

/// Returns whether the caller may call [`FreeUnreferenced`]. `create` alone must not disturb the pushes of others.
pub fn may_free(permissions: &Permissions, repo: &RepoName) -> bool {
    permissions.may(Verb::Push, repo) || permissions.may(Verb::Delete, repo)
}

/// Returns whether the caller may call [`RestoreDeletedImage`]. Undoing a deletion requires delete permission.
pub fn may_restore(permissions: &Permissions, repo: &RepoName) -> bool {
    permissions.may(Verb::Create, repo) && permissions.may(Verb::Delete, repo)
}
