//! The files that one run verifies.
//!
//! Backups share their files, so one corrupt file spoils every later backup. Each run reads the files of one share, and
//! the next run of the same cluster those of the next. A file's digest decides its share.

use trow_layout::LayoutError;
use trow_raft_types::{ClusterId, Digest};

use super::BackupDir;

/// The number of runs in which every file is read.
const SHARES: u32 = 30;

/// One of the equal parts of the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share(pub u32);

impl Share {
    /// Returns whether the file belongs to this share.
    pub fn contains(self, file: &Digest) -> bool {
        file.prefix_u64() % u64::from(SHARES) == u64::from(self.0)
    }
}

impl BackupDir {
    /// Returns the share after the one that the last backup of `cluster` has verified.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed, or a request to a bucket fails.
    pub async fn next_share(&self, cluster: ClusterId) -> Result<Share, LayoutError> {
        let all = self.read_all(&self.names().await?).await?;
        let last = all.iter().rfind(|backup| backup.description.cluster_id == cluster);
        let last = last.and_then(|backup| backup.description.verified_share);
        Ok(Share(last.map_or(0, |last| last.wrapping_add(1) % SHARES)))
    }
}
