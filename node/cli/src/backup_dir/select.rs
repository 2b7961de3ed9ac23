//! Selects the backup to restore.

use indicatif::ProgressBar;
use trow_layout::LayoutError;
use trow_raft_types::ClusterId;

use super::{Backup, BackupDir, BackupError, number, writers};
use crate::backup_storage::{DESCRIPTIONS, file_state};

/// The backup that the user asks for.
#[derive(Clone, Copy)]
pub enum Wanted<'a> {
    /// The one with this name or number.
    Named(&'a str),
    /// The newest of this cluster, or of the only one.
    Newest(Option<ClusterId>),
}

/// The backups that follow an older one.
pub struct Newest {
    /// The newest one whose description and metadata are intact.
    pub intact: Option<Backup>,
    /// The names of the corrupt ones that are newer still.
    pub corrupt: Vec<String>,
}

impl BackupDir {
    /// Returns the backup to restore.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if it is not clear which one is the newest.
    pub async fn select(&self, wanted: Wanted<'_>) -> Result<Backup, BackupError> {
        let names = self.names().await?;
        let dir = self.storage.path("");
        let dir = dir.display();
        if names.is_empty() {
            return Err(BackupError::Unsuitable(match self.storage.unfinished().await? {
                Some(_) => format!(
                    "the only backup in {dir} was interrupted or is still running: run `trow backup` again to resume it"
                ),
                None => format!(
                    "no backup found in {dir}: specify the directory that `trow backup` wrote, which contains {DESCRIPTIONS}"
                ),
            }));
        }
        match wanted {
            Wanted::Named(wanted) => self.named(&names, wanted).await,
            Wanted::Newest(cluster) => self.newest(&names, cluster).await,
        }
    }

    async fn named(&self, names: &[String], wanted: &str) -> Result<Backup, BackupError> {
        let is_wanted = |name: &&str| *name == wanted || number(name) == wanted.parse().ok();
        let matching: Vec<&str> = names.iter().map(String::as_str).filter(is_wanted).collect();
        let dir = self.storage.path("");
        let dir = dir.display();
        Err(BackupError::Unsuitable(match matching[..] {
            [name] => return Ok(self.read(name).await?),
            [] => format!("backup {wanted:?} not found in {dir}; available: {}", names.join(", ")),
            _ => {
                format!("two clusters have used this number in {dir}: specify one of {}", matching.join(", "))
            }
        }))
    }

    async fn newest(&self, names: &[String], cluster: Option<ClusterId>) -> Result<Backup, BackupError> {
        let dir = self.storage.path("");
        let dir = dir.display();
        let all = self.read_all(names).await?;
        let clusters = writers::by_cluster(&all);
        let listed: String = clusters.iter().map(|cluster| format!("\n  {cluster}")).collect();
        if cluster.is_none() && clusters.len() > 1 {
            return Err(BackupError::Unsuitable(format!(
                "several clusters have written to {dir}: choose one with --cluster ID, or a backup with --backup NAME{listed}"
            )));
        }
        for name in names.iter().rev() {
            // An unreadable description is an error, because it may be the newest of this cluster.
            let backup = self.read(name).await?;
            if cluster.is_some_and(|cluster| cluster != backup.description.cluster_id) {
                continue;
            }
            let last = all.last().map(|last| last.description.id);
            if self.storage.unfinished().await?.is_some_and(|marker| marker.backup != last) {
                return Err(BackupError::Unsuitable(format!(
                    "the last backup to {dir} was interrupted or is still running: run `trow backup` again, or use \
                     the last complete one with --backup {name}"
                )));
            }
            return Ok(backup);
        }
        Err(BackupError::Unsuitable(format!("that cluster has no backup in {dir}. These have:{listed}")))
    }

    /// Finds the newest intact backup that the cluster of `chosen` wrote after it.
    ///
    /// # Errors
    /// Fails if the directory cannot be listed, or a request to a bucket fails.
    pub async fn newest_after(&self, chosen: &Backup) -> Result<Newest, LayoutError> {
        let mut corrupt = Vec::new();
        for name in self.names().await?.into_iter().rev().take_while(|name| *name != chosen.name) {
            // A backup with an unreadable description may belong to any cluster.
            if let Ok(backup) = file_state(self.read(&name).await)? {
                if backup.description.cluster_id != chosen.description.cluster_id {
                    continue;
                }
                let verified = self.storage.verify(backup.description.metadata, &ProgressBar::hidden()).await;
                if file_state(verified)?.is_ok() {
                    return Ok(Newest { intact: Some(backup), corrupt });
                }
            }
            corrupt.push(name);
        }
        Ok(Newest { intact: None, corrupt })
    }
}
