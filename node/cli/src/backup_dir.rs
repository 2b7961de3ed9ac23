//! A backup directory: an OCI image layout whose blobs all backups share, and a description file for
//! each backup.
//!
//! This module has no dependency on a registry, and all calls block. See `docs/reference/backup-format.md`.
//!
//! **Invariant:** a description is written only after all files that it references are durable, and only
//! [`prune`] deletes files. An interrupted backup therefore leaves earlier ones intact.

mod contents;
mod description;
mod prune;
mod rollback;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use trow_raft_types::ClusterId;

use crate::image_layout::{BlobList, Layout, LayoutError, LayoutWriter};
pub use contents::{Contents, LostBlobs};
pub use description::{BackupDescription, FORMAT};
pub use prune::{PruneOptions, PruneResult};

/// The directory of the descriptions.
const DESCRIPTIONS: &str = "trow-backups";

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
    /// The backup's sequence number and start time, such as `000012-20261225T030000Z`.
    pub name: String,
    /// The backup's description.
    pub description: BackupDescription,
}

/// A directory of backups.
#[derive(Clone, Debug)]
pub struct BackupDir {
    dir: PathBuf,
}

impl BackupDir {
    /// Returns a handle to `dir`, which need not exist.
    pub fn at(dir: &Path) -> BackupDir {
        BackupDir { dir: dir.to_owned() }
    }

    /// Returns whether a backup has ever been started in the directory.
    pub fn is_initialized(&self) -> bool {
        self.dir.join(DESCRIPTIONS).exists()
    }

    /// Returns the directory's layout. Files that a description references are complete, even if the layout is not.
    pub fn layout(&self) -> Layout {
        Layout::at(&self.dir)
    }

    /// Returns the names of the complete backups, oldest first.
    fn names(&self) -> Result<Vec<String>, LayoutError> {
        let dir = self.dir.join(DESCRIPTIONS);
        let files = match fs::read_dir(&dir) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Vec::new());
            }
            files => files.map_err(LayoutError::io(&dir))?,
        };
        let mut names = Vec::new();
        for file in files {
            let name = file.map_err(LayoutError::io(&dir))?.file_name();
            let name = name.to_str().and_then(|name| name.strip_suffix(".json"));
            names.extend(name.filter(|name| number(name).is_some()).map(str::to_owned));
        }
        names.sort_by_key(|name| number(name));
        Ok(names)
    }

    fn read(&self, name: &str) -> Result<Backup, LayoutError> {
        let description = BackupDescription::read(&self.dir.join(DESCRIPTIONS).join(format!("{name}.json")))?;
        Ok(Backup { name: name.to_owned(), description })
    }

    /// Returns the backup with this name or number, or the newest if none is given.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if none is given and the last run was interrupted.
    pub fn select(&self, wanted: Option<&str>) -> Result<Backup, BackupError> {
        let (names, dir, is_cut_off) = (self.names()?, self.dir.display(), self.layout().is_unfinished());
        let is_wanted = |name: &&String| {
            wanted.is_some_and(|wanted| *name == wanted || number(name) == wanted.parse().ok())
        };
        let why = match (names.iter().find(is_wanted), names.last(), wanted) {
            (Some(name), ..) => return Ok(self.read(name)?),
            (_, None, _) if is_cut_off => format!(
                "the only backup in {dir} was interrupted or is still running: run `trow backup` again to resume it"
            ),
            (_, None, _) => format!(
                "no backup found in {dir}: specify the directory that `trow backup` wrote, which contains {DESCRIPTIONS}"
            ),
            (_, _, Some(wanted)) => {
                format!("backup {wanted:?} not found in {dir}; available: {}", names.join(", "))
            }
            (_, Some(last), None) if is_cut_off => format!(
                "the last backup to {dir} was interrupted or is still running: run `trow backup` again, or use the \
                 last complete one with --backup {last}"
            ),
            (_, Some(last), None) => return Ok(self.read(last)?),
        };
        Err(BackupError::Unsuitable(why))
    }

    /// Starts a new backup. `clusters` lists the cluster being backed up and those that it descends from.
    ///
    /// # Errors
    /// Fails if the directory has other content, which later pruning would delete, or is not writable.
    pub fn begin(&self, clusters: &[ClusterId]) -> Result<LayoutWriter, BackupError> {
        let (descriptions, dir) = (self.dir.join(DESCRIPTIONS), self.dir.display());
        if !self.is_initialized() && !self.layout().digests()?.is_empty() {
            return Err(BackupError::Unsuitable(format!(
                "{dir} is an image layout but not a backup: use a new or empty directory"
            )));
        }
        // An unreadable backup does not block new ones, and is pruned in due course.
        let names = self.names()?;
        let earlier: Vec<Backup> = names.iter().filter_map(|name| self.read(name).ok()).collect();
        if let (true, Some(Err(why))) = (earlier.is_empty(), names.last().map(|name| self.read(name))) {
            return Err(BackupError::Unsuitable(format!(
                "{why}; no backup in {dir} is readable: keep this directory and use another one"
            )));
        }
        if let Some(last) = earlier.last()
            && !earlier.iter().any(|backup| clusters.contains(&backup.description.cluster_id))
        {
            return Err(BackupError::Unsuitable(format!(
                "{dir} contains backups of another cluster, {}: restore them first, or use another directory",
                last.description.cluster_id
            )));
        }
        let writer = LayoutWriter::replacing_index(&self.dir)?;
        fs::create_dir_all(&descriptions).map_err(LayoutError::io(&descriptions))?;
        Ok(writer)
    }

    /// Completes a backup whose files were written through `writer`.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn finish(
        &self,
        writer: &LayoutWriter,
        mut description: BackupDescription,
        contents: &Contents,
    ) -> Result<Backup, LayoutError> {
        writer.sync()?;
        let earlier = self.names()?;
        description.rolled_back = self.rolled_back(&earlier, &description, contents);
        let next = earlier.last().and_then(|name| number(name)).unwrap_or(0) + 1;
        let name = format!("{next:06}-{}", description.began_at.replace(['-', ':'], ""));
        description.write(&self.dir.join(DESCRIPTIONS), &format!("{name}.json"))?;
        writer.finish(&contents.entries(), BlobList::default())?;
        Ok(Backup { name, description })
    }
}

fn number(name: &str) -> Option<u64> {
    name.split_once('-')?.0.parse().ok()
}
