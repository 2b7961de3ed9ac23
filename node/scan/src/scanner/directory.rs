//! The worker's directory.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use super::ScannerError;

/// A directory that only this process uses.
pub struct WorkDir {
    root: PathBuf,
    _lock: File,
}

impl WorkDir {
    /// Creates or reopens the worker's directory in `parent`.
    ///
    /// # Errors
    /// Fails if it is not writable, belongs to another user, or is in use.
    pub fn open(parent: &Path) -> io::Result<WorkDir> {
        let root = std::path::absolute(parent)?.join("trow-scan");
        DirBuilder::new().recursive(true).mode(0o700).create(&root)?;
        // Whoever can write here can replace the database.
        if fs::symlink_metadata(&root)?.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other(format!("{} belongs to another user", root.display())));
        }
        let lock = File::open(&root)?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(io::Error::other(format!("another worker is using {}", root.display())));
        }
        Ok(WorkDir { root, _lock: lock })
    }

    /// Returns Trivy's cache directory, which has the databases in use.
    pub(super) fn cache(&self) -> PathBuf {
        self.root.join("cache")
    }

    /// Empties the directory for the files of one scan or download, and returns it.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn new_job(&self) -> Result<PathBuf, ScannerError> {
        let job = self.root.join("job");
        remove_dir(&job)
            .and_then(|()| fs::create_dir_all(job.join("tmp")))
            .map_err(ScannerError::local("empty the worker's directory"))?;
        Ok(job)
    }
}

pub(super) fn remove_dir(dir: &Path) -> io::Result<()> {
    fs::remove_dir_all(dir)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_workers_cannot_share_a_directory() {
        let parent = tempfile::tempdir().unwrap();
        let _first = WorkDir::open(parent.path()).unwrap();
        assert!(WorkDir::open(parent.path()).err().unwrap().to_string().contains("another worker"));
    }
}
