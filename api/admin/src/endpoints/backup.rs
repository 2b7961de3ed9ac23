//! Backups, restores and recovery from a lost quorum.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Binary, Empty, Json, endpoint};
use crate::types::backup::{BackupHoldList, BeginBackupResponse, ExistingConfiguration, RestoreStatus};
use crate::types::recovery::{RecoveryRequest, RecoveryResponse};

/// Starts a backup.
///
/// This creates a hold, which protects all blobs from garbage collection for ten minutes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BeginBackup {
    /// Lock this destination, such as `s3://backups/trow`, until the hold ends. Fails with 409 if it is locked.
    pub destination: Option<String>,
}
endpoint!(BeginBackup: POST "backups", Access::ADMIN, Empty => Json<BeginBackupResponse>);

/// Lists each hold with its expiry time.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListBackupHolds {}
endpoint!(ListBackupHolds: GET "backups", Access::ADMIN, Empty => Json<BackupHoldList>);

/// Renews a hold.
///
/// Fails with 404 if the hold has lapsed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RenewBackupHold {
    /// The ID of the backup.
    pub id: String,
}
endpoint!(RenewBackupHold: PUT "backups/{id}", Access::ADMIN, Empty => Json<()>);

/// Releases a hold.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseBackupHold {
    /// The ID of the backup.
    pub id: String,
}
endpoint!(ReleaseBackupHold: DELETE "backups/{id}", Access::ADMIN, Empty => Json<()>);

/// Downloads the metadata for a backup.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DownloadMetadata {
    /// The ID of the backup.
    pub id: String,
}
endpoint!(DownloadMetadata: GET "backups/{id}/metadata", Access::ADMIN, Empty => Binary);

/// Downloads a blob.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DownloadBlob {
    /// The digest of the blob.
    pub digest: String,
    /// The offset of the first byte.
    #[serde(default)]
    pub from: u64,
}
endpoint!(DownloadBlob: GET "blobs/{digest}/bytes", Access::ADMIN, Empty => Binary);

/// Records the time of a complete backup.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordBackup {
    /// The ID of the backup.
    pub id: String,
}
endpoint!(RecordBackup: POST "backups/{id}/success", Access::ADMIN, Empty => Json<()>);

/// Checks whether a backup can be restored.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetRestore {
    /// The ID of the backup.
    pub id: String,
}
endpoint!(GetRestore: GET "restore/{id}", Access::ADMIN, Empty => Json<RestoreStatus>);

/// Lists the policies and accounts that a restore would replace.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetExistingConfiguration {}
endpoint!(GetExistingConfiguration: GET "restore", Access::ADMIN, Empty => Json<ExistingConfiguration>);

/// Starts a restore.
///
/// The client then pushes the blobs to the repository `trow-restore`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BeginRestore {
    /// The ID of the backup.
    pub id: String,
}
endpoint!(BeginRestore: POST "restore/{id}", Access::ADMIN, Empty => Json<RestoreStatus>);

/// Finishes a restore, with the backup's metadata as the body.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishRestore {
    /// The ID of the backup.
    pub id: String,
    /// The number of blobs that may be missing because they are corrupt in the backup.
    #[serde(default)]
    pub may_lack: usize,
    /// Keep the objects that `GET restore` lists, in place of the backup's with the same names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_existing: bool,
    /// The body starts with this many bytes of a newer backup's metadata, whose revocations are applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_size: Option<u64>,
}
endpoint!(FinishRestore: PUT "restore/{id}", Access::ADMIN, Binary => Json<RestoreStatus>);

/// Cancels the restore.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CancelRestore {}
endpoint!(CancelRestore: DELETE "restore", Access::ADMIN, Empty => Json<()>);

/// Lets empty Trow nodes on Kubernetes bootstrap a cluster, even though the Secret refers to an earlier one.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct AllowBootstrap {}
endpoint!(AllowBootstrap: POST "restore", Access::ADMIN, Empty => Json<()>);

/// Recovers from a lost quorum, like `trow recover`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Recover {}
endpoint!(Recover: POST "recovery", Access::ADMIN, Json<RecoveryRequest> => Json<RecoveryResponse>);
