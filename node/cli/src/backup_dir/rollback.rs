//! Detects that a cluster was rolled back to before one of its backups, as by a restore of volume snapshots.
//!
//! The cluster keeps its ID, and its log index soon catches up. However, it no longer has the record of that
//! backup's success.

use trow_layout::LayoutError;
use trow_raft_types::command::DATA_SAFETY_LEVEL;

use super::{BackupDescription, BackupDir, Contents};
use crate::backup_storage::file_state;

impl BackupDir {
    /// Returns the `earlier` backups, oldest first, that have changes which the cluster of `new` has lost.
    pub(super) async fn rolled_back(
        &self,
        earlier: &[String],
        new: &BackupDescription,
        contents: &Contents,
    ) -> Result<Vec<String>, LayoutError> {
        let mut found = Vec::new();
        for name in earlier.iter().rev() {
            let Ok(backup) = file_state(self.read(name).await)? else { continue };
            let old = backup.description;
            if !new.continues(old.cluster_id) {
                continue;
            }
            // Only the first backup after a rollback can detect it, so each backup repeats the list.
            found.extend(old.rolled_back.iter().cloned());
            if old.cluster_id != new.cluster_id
                || (old.log_id <= new.log_id && !self.is_forgotten(&old, contents).await?)
            {
                break;
            }
            found.push(backup.name);
        }
        Ok(earlier.iter().filter(|name| found.contains(name)).cloned().collect())
    }

    /// Returns whether the cluster, as of `now`, lacks the record of this backup's success or of an earlier one's.
    async fn is_forgotten(&self, backup: &BackupDescription, now: &Contents) -> Result<bool, LayoutError> {
        let Ok(then) = file_state(Contents::read(&*self.storage, backup.metadata).await)? else {
            return Ok(false);
        };
        let was_complete = backup.lost_blobs.is_empty() && backup.incomplete_images.is_empty();
        let was_recorded = backup.level >= DATA_SAFETY_LEVEL && was_complete;
        Ok(now.previous_backup_at < then.previous_backup_at
            || (was_recorded && now.previous_backup_at == then.previous_backup_at))
    }
}
