//! A backup directory, on disk or in a bucket: an OCI image layout whose blobs all backups share, and a description file for
//! each backup.
//!
//! This module has no dependency on a registry. See `docs/reference/backup-format.md`.
//!
//! **Invariant:** a description is written only after all files that it references are durable, and only
//! [`prune`] deletes files. An interrupted backup therefore leaves earlier ones intact.

mod contents;
mod description;
mod prune;
mod rollback;
mod select;
mod share;
mod writers;

use std::path::Path;
use std::rc::Rc;

use trow_layout::LayoutError;
use trow_raft_types::{BackupId, ClusterId};

use crate::backup_storage::{DESCRIPTIONS, Storage, Writer, file_state};
use crate::failure::Failure;
pub use contents::{Contents, LostBlobs};
pub use description::{BackupDescription, FORMAT, Lineage};
pub use prune::{PruneOptions, PruneResult};
pub use select::{Newest, Wanted};
pub use share::Share;
pub use writers::ClusterBackups;

/// An error in a backup directory.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file is missing, invalid or inaccessible.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The directory is not suitable for the command.
    #[error("{0}")]
    Unsuitable(String),
}

/// A complete backup.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The backup's sequence number and start time, such as `000012-20261225T030000Z`. A restored or recovered
    /// cluster adds its ID.
    pub name: String,
    /// The backup's description.
    pub description: BackupDescription,
}

/// A directory of backups.
pub struct BackupDir {
    /// The files. Those that a description references are complete, even if the layout is not.
    pub storage: Rc<dyn Storage>,
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Failure::Failed(error.to_string())
    }
}

/// Returns whether a backup has ever been started in a local directory.
pub fn is_backup_directory(dir: &Path) -> bool {
    dir.join(DESCRIPTIONS).exists()
}

impl BackupDir {
    /// Returns the names of the complete backups, oldest first.
    async fn names(&self) -> Result<Vec<String>, LayoutError> {
        let files = self.storage.descriptions().await?.unwrap_or_default();
        let names = files.iter().filter_map(|file| file.strip_suffix(".json"));
        let mut names: Vec<String> = names.filter(|name| number(name).is_some()).map(str::to_owned).collect();
        names.sort_by_key(|name| number(name));
        Ok(names)
    }

    async fn read(&self, name: &str) -> Result<Backup, LayoutError> {
        let file = format!("{DESCRIPTIONS}/{name}.json");
        let description = BackupDescription::parse(&self.storage.read(&file).await?);
        let description = description.map_err(|why| LayoutError::invalid(&self.storage.path(&file), why))?;
        Ok(Backup { name: name.to_owned(), description })
    }

    /// Returns the backups whose descriptions are readable.
    async fn read_all(&self, names: &[String]) -> Result<Vec<Backup>, LayoutError> {
        let mut all = Vec::new();
        for name in names {
            all.extend(file_state(self.read(name).await)?.ok());
        }
        Ok(all)
    }

    /// Returns whether the directory has a backup of another cluster than this one.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed, or a request to a bucket fails.
    pub async fn has_other_cluster(&self, cluster: ClusterId) -> Result<bool, LayoutError> {
        let all = self.read_all(&self.names().await?).await?;
        Ok(all.iter().any(|backup| backup.description.cluster_id != cluster))
    }

    /// Starts a new backup. `clusters` lists the cluster being backed up and those that it descends from.
    ///
    /// # Errors
    /// Fails if the directory has other content, which later pruning would delete, or is not writable.
    pub async fn begin(&self, id: BackupId, clusters: &[ClusterId]) -> Result<Rc<dyn Writer>, BackupError> {
        let dir = self.storage.path("");
        let dir = dir.display();
        if self.storage.descriptions().await?.is_none() && !self.storage.blobs().await?.is_empty() {
            return Err(BackupError::Unsuitable(format!(
                "{dir} is an image layout but not a backup: use a new or empty directory"
            )));
        }
        // An unreadable backup does not block new ones, and is pruned in due course.
        let (mut earlier, mut unreadable) = (Vec::new(), None);
        for name in self.names().await? {
            match file_state(self.read(&name).await)? {
                Ok(backup) => earlier.push(backup),
                Err(why) => unreadable = Some(why),
            }
        }
        if let Some(why) = unreadable.filter(|_| earlier.is_empty()) {
            return Err(BackupError::Unsuitable(format!(
                "{why}; no backup in {dir} is readable: keep this directory and use another one"
            )));
        }
        if let Some(last) = earlier.last()
            && !earlier.iter().any(|backup| clusters.iter().any(|id| backup.description.is_related_to(*id)))
        {
            return Err(BackupError::Unsuitable(format!(
                "{dir} contains backups of another cluster, {}: restore them first, or use another directory",
                last.description.cluster_id
            )));
        }
        Ok(self.storage.begin(id).await?)
    }

    /// Assigns the next name to a new backup, and detects whether its cluster was rolled back.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn prepare(
        &self,
        mut description: BackupDescription,
        contents: &Contents,
    ) -> Result<Backup, LayoutError> {
        let earlier = self.names().await?;
        description.rolled_back = self.rolled_back(&earlier, &description, contents).await?;
        let next = earlier.last().and_then(|name| number(name)).unwrap_or(0) + 1;
        let mut name = format!("{next:06}-{}", description.began_at.replace(['-', ':'], ""));
        // A copy inherits its original's schedule, so both may choose a number in the same second.
        if description.lineage.as_ref().is_some_and(|lineage| !lineage.replaced.is_empty()) {
            name += &format!("-{}", description.cluster_id);
        }
        Ok(Backup { name, description })
    }

    /// Checks that no other cluster has pruned a file that a new backup reuses, because a lock on a bucket does not reach
    /// other clusters. A backup that lacks a file is removed.
    ///
    /// # Errors
    /// Fails if the backup is not intact, or that is unknown.
    pub async fn check_new(
        &self,
        backup: &Backup,
        contents: &Contents,
        writer: &dyn Writer,
    ) -> Result<(), Failure> {
        if !self.has_other_cluster(backup.description.cluster_id).await? {
            return Ok(());
        }
        let stored = self.storage.blobs().await?;
        for file in contents.files().filter(|file| !stored.contains_key(&file.digest)) {
            // Some stores truncate listings.
            if file_state(self.storage.open_blob(file).await)?.is_err() {
                writer.remove(&format!("{}.json", backup.name)).await?;
                return Err(Failure::Failed(format!(
                    "another cluster's backup ran at the same time, and deleted the blob {}: run the backup again",
                    file.digest
                )));
            }
        }
        Ok(())
    }
}

impl Backup {
    /// Completes a backup whose files were written through `writer`.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn complete(&self, writer: &dyn Writer) -> Result<(), LayoutError> {
        let json = serde_json::to_vec_pretty(&self.description).expect("a description has only string keys");
        writer.write(&format!("{}.json", self.name), json).await
    }
}

fn number(name: &str) -> Option<u64> {
    name.split_once('-')?.0.parse().ok()
}
