//! Detects that a cluster was rolled back to before one of its backups, as by a restore of volume snapshots.
//!
//! The cluster keeps its ID, and its log index soon catches up. However, it no longer has the record of that
//! backup's success.

use trow_raft_types::command::DATA_SAFETY_LEVEL;

use super::{BackupDescription, BackupDir, Contents};

impl BackupDir {
    /// Returns the `earlier` backups, oldest first, that have changes which the cluster of `new` has lost.
    pub(super) fn rolled_back(
        &self,
        earlier: &[String],
        new: &BackupDescription,
        contents: &Contents,
    ) -> Vec<String> {
        let mut found = Vec::new();
        for backup in earlier.iter().rev().filter_map(|name| self.read(name).ok()) {
            let old = backup.description;
            // Only the first backup after a rollback can detect it, so each backup repeats the list.
            found.extend(old.rolled_back.iter().cloned());
            if old.cluster_id != new.cluster_id
                || (old.log_id <= new.log_id && !self.is_forgotten(&old, contents))
            {
                break;
            }
            found.push(backup.name);
        }
        earlier.iter().filter(|name| found.contains(name)).cloned().collect()
    }

    /// Returns whether the cluster, as of `now`, lacks the record of this backup's success or of an earlier one's.
    fn is_forgotten(&self, backup: &BackupDescription, now: &Contents) -> bool {
        let Ok(then) = Contents::read(&self.layout(), backup.metadata, |_, _| Ok(())) else { return false };
        let was_recorded = backup.level >= DATA_SAFETY_LEVEL && backup.lost_blobs.is_empty();
        now.previous_backup_at < then.previous_backup_at
            || (was_recorded && now.previous_backup_at == then.previous_backup_at)
    }
}
