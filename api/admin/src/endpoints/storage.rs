//! Disk usage, garbage collection and scrubs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::gc::{GcResult, GcStatus, MemberFiles, UntaggedUsage};
use crate::types::recovery::LostBlobList;
use crate::types::scrub::ScrubStatus;
use crate::types::usage::StorageUsage;

/// Returns disk usage.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetUsage {}
endpoint!(GetUsage: GET "usage", Access::VIEW, Empty => Json<StorageUsage>);

/// Recalculates the repository sizes, and returns disk usage.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RecountUsage {}
endpoint!(RecountUsage: POST "usage", Access::ADMIN, Empty => Json<StorageUsage>);

/// Reports on garbage collection.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetGcStatus {}
endpoint!(GetGcStatus: GET "gc", Access::VIEW, Empty => Json<GcStatus>);

/// Reports on untagged manifests.
///
/// The response is `null` while they are being counted.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CountUntagged {}
endpoint!(CountUntagged: GET "gc/untagged", Access::VIEW, Empty => Json<Option<UntaggedUsage>>);

/// Runs garbage collection.
///
/// Repeat the request until the response reports `done`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RunGc {
    /// Skip the grace period for deletions up to this log index, like `trow gc run --now`. Use the `log_id` from `GET
    /// gc`.
    pub give_up: Option<u64>,
}
endpoint!(RunGc: POST "gc/run", Access::ADMIN, Empty => Json<GcResult>);

/// Reports each member's pending, unknown and quarantined files.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListGcFiles {}
endpoint!(ListGcFiles: GET "gc/files", Access::VIEW, Empty => Json<Vec<MemberFiles>>);

/// Deletes unknown files and abandoned uploads for up to 5 seconds.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DeleteUnknownFiles {}
endpoint!(DeleteUnknownFiles: POST "gc/delete-unknown", Access::ADMIN, Empty => Json<Vec<MemberFiles>>);

/// Returns the progress of each member's scrub.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetScrub {}
endpoint!(GetScrub: GET "scrub", Access::VIEW, Empty => Json<ScrubStatus>);

/// Starts a scrub on all members.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StartScrub {}
endpoint!(StartScrub: POST "scrub", Access::ADMIN, Empty => Json<ScrubStatus>);

/// Lists lost blobs, the manifests that indexes have lost, and all affected images.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListLostBlobs {}
endpoint!(ListLostBlobs: GET "lost", Access::VIEW, Empty => Json<LostBlobList>);
