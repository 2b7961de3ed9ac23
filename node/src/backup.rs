//! A directory of backups: an OCI image layout whose blobs they share, and a small file that describes each.
//!
//! Always holds: a backup's description is written when all that it names is on the disk, and only [`prune`] deletes
//! files. So an interrupted backup leaves the earlier ones intact. Nothing here knows a registry, and every
//! call blocks. `docs/reference/backup-format.md` has the format.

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
pub use description::{Description, FORMAT};
pub use prune::{Pruned, Pruning};

/// The directory of the descriptions.
const DESCRIPTIONS: &str = "trow-backups";

/// The directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// One of its files is wrong.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// It is not what the command needs.
    #[error("{0}")]
    Refused(String),
}

/// A complete backup.
#[derive(Clone, Debug)]
pub struct Backup {
    /// Its number in the directory and the time at which it began, such as `000012-20261225T030000Z`.
    pub name: String,
    /// What it is.
    pub description: Description,
}

/// A directory of backups.
#[derive(Clone, Debug)]
pub struct Backups {
    dir: PathBuf,
}

impl Backups {
    /// The directory, which need not exist.
    pub fn at(dir: &Path) -> Backups {
        Backups { dir: dir.to_owned() }
    }

    /// Whether a backup has ever begun in the directory.
    pub fn exist(&self) -> bool {
        self.dir.join(DESCRIPTIONS).exists()
    }

    /// Its files. Those that a description names are complete, even while the layout as a whole is not.
    pub fn layout(&self) -> Layout {
        Layout::at(&self.dir)
    }

    /// The names of the complete backups, the oldest first.
    fn names(&self) -> Result<Vec<String>, LayoutError> {
        let dir = self.dir.join(DESCRIPTIONS);
        let files = match fs::read_dir(&dir) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Vec::new());
            }
            files => files.map_err(LayoutError::disk(&dir))?,
        };
        let mut names = Vec::new();
        for file in files {
            let name = file.map_err(LayoutError::disk(&dir))?.file_name();
            let name = name.to_str().and_then(|name| name.strip_suffix(".json"));
            names.extend(name.filter(|name| number(name).is_some()).map(str::to_owned));
        }
        names.sort_by_key(|name| number(name));
        Ok(names)
    }

    fn read(&self, name: &str) -> Result<Backup, LayoutError> {
        let description = Description::read(&self.dir.join(DESCRIPTIONS).join(format!("{name}.json")))?;
        Ok(Backup { name: name.to_owned(), description })
    }

    /// The backup with this name or number, or else the newest.
    ///
    /// # Errors
    /// There is none, or the newest was cut off and none is named.
    pub fn choose(&self, wanted: Option<&str>) -> Result<Backup, BackupError> {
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
        Err(BackupError::Refused(why))
    }

    /// Begins another backup, of a cluster that is or comes from one of `clusters`.
    ///
    /// # Errors
    /// The directory has something else, which later backups would push out; or it cannot be written.
    pub fn begin(&self, clusters: &[ClusterId]) -> Result<LayoutWriter, BackupError> {
        let (descriptions, dir) = (self.dir.join(DESCRIPTIONS), self.dir.display());
        if !self.exist() && !self.layout().digests()?.is_empty() {
            return Err(BackupError::Refused(format!(
                "{dir} is an image layout but not a backup: use a new or empty directory"
            )));
        }
        // One that cannot be read keeps no later one from being made, and goes when its turn comes.
        let names = self.names()?;
        let earlier: Vec<Backup> = names.iter().filter_map(|name| self.read(name).ok()).collect();
        if let (true, Some(Err(why))) = (earlier.is_empty(), names.last().map(|name| self.read(name))) {
            return Err(BackupError::Refused(format!(
                "{why}; no backup in {dir} is readable: keep this directory and use another one"
            )));
        }
        if let Some(last) = earlier.last()
            && !earlier.iter().any(|backup| clusters.contains(&backup.description.cluster_id))
        {
            return Err(BackupError::Refused(format!(
                "{dir} contains backups of another cluster, {}: restore them first, or use another directory",
                last.description.cluster_id
            )));
        }
        let writer = LayoutWriter::replacing_index(&self.dir)?;
        fs::create_dir_all(&descriptions).map_err(LayoutError::disk(&descriptions))?;
        Ok(writer)
    }

    /// Completes a backup whose files were given to `writer`.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn finish(
        &self,
        writer: &LayoutWriter,
        mut description: Description,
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
