//! fsync helpers that terminate the process on failure.
//!
//! After a failed fsync, the kernel marks the pages clean although they never reached the disk, so a retry would
//! wrongly succeed. The only safe response is to acknowledge nothing more and restart from the data on disk.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::error::StoreError;

/// Makes a file's data and size durable, or terminates the process.
pub(super) fn file(file: &File, path: &Path) {
    if let Err(err) = file.sync_all() {
        exit(path, &err);
    }
}

/// Makes a directory's entries durable, or terminates the process.
///
/// # Errors
/// The directory cannot be opened, so no fsync was attempted.
pub(super) fn directory(path: &Path) -> Result<(), StoreError> {
    let dir = File::open(path).map_err(|err| StoreError::io("open", path, err))?;
    file(&dir, path);
    Ok(())
}

/// Syncs the whole file system that contains `path`, or terminates the process.
pub(super) fn file_system(path: &Path) {
    let synced = File::open(path).and_then(|dir| Ok(rustix::fs::syncfs(&dir)?));
    if let Err(err) = synced {
        exit(path, &err);
    }
}

fn exit(path: &Path, err: &io::Error) -> ! {
    tracing::error!(
        path = %path.display(),
        cause = %err,
        "fsync failed, exiting"
    );
    std::process::exit(1)
}

/// The directories that are known to be durable.
#[derive(Default)]
pub(super) struct Directories {
    durable: Mutex<HashSet<PathBuf>>,
}

impl Directories {
    /// Creates `dirs` and their parents, and records them as durable. The caller must sync the file system before
    /// relying on that.
    ///
    /// # Errors
    /// A directory cannot be created.
    pub(super) fn prepare(&self, dirs: impl Iterator<Item = PathBuf>) -> Result<(), StoreError> {
        for dir in dirs {
            fs::create_dir_all(&dir).map_err(|err| StoreError::io("create directory", &dir, err))?;
            self.durable.lock().insert(dir);
        }
        Ok(())
    }

    /// Ensures that `dir` exists and is durable. `root` must already exist.
    ///
    /// An existing directory is still synced, because another thread may have created it without syncing it yet.
    ///
    /// # Errors
    /// A directory cannot be created.
    pub(super) fn ensure(&self, root: &Path, dir: &Path) -> Result<(), StoreError> {
        if dir == root || self.durable.lock().contains(dir) {
            return Ok(());
        }
        let Some(parent) = dir.parent() else { return Ok(()) };
        self.ensure(root, parent)?;
        match fs::create_dir(dir) {
            Err(err) if err.kind() != io::ErrorKind::AlreadyExists => {
                return Err(StoreError::io("create directory", dir, err));
            }
            _ => {}
        }
        directory(parent)?;
        self.durable.lock().insert(dir.to_owned());
        Ok(())
    }
}
