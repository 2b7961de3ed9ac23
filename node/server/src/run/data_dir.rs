//! Guards the data directory: one process at a time, one cluster, and a layout that this version supports.
//!
//! The files `LOCK`, `VERSION` and `CLUSTER` enforce this. Nothing else in the directory is touched until they
//! have been checked.

mod lock;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use sha2::Digest as _;
use trow_raft_disk::atomic_file;

/// The layout version that this binary writes.
const VERSION: u32 = 1;

/// A data directory that is locked as long as this value lives.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

/// The reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process has locked the directory.
    #[error(
        "the data directory {} is in use by another process{}: stop that process, or use another --data-dir", path.display(), pid(*holder)
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The ID of that process, if known.
        holder: Option<u32>,
    },
    /// The directory was written by a newer version.
    #[error(
        "the data directory {} was written by a newer version of Trow (layout {found}, this version supports \
         {VERSION}): run that version or a later one", path.display()
    )]
    Newer {
        /// The directory.
        path: PathBuf,
        /// The directory's layout version.
        found: u32,
    },
    /// The directory belongs to another cluster.
    #[error(
        "the data directory {} belongs to another cluster: its CA does not match {}. Pass the correct \
         --cluster-dir, or use another --data-dir",
        path.display(), cluster_dir.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster directory that was given.
        cluster_dir: PathBuf,
    },
    /// The directory is not a Trow data directory.
    #[error("{}: {why}", path.display())]
    Invalid {
        /// The invalid file.
        path: PathBuf,
        /// A description of the problem.
        why: &'static str,
    },
    /// One of the files is not text.
    #[error(
        "{} is corrupt (not a text file); restore it, or delete only this file and the node recreates it. First \
         make sure that the Trow version and the cluster directory are the same as in the last run", path.display()
    )]
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
    },
    /// An I/O operation failed.
    #[error("{action} {}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

fn pid(holder: Option<u32>) -> String {
    holder.map(|pid| format!(" (pid {pid})")).unwrap_or_default()
}

impl DataDir {
    /// Locks the directory `path`, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory is in use, was written by a newer version, or is otherwise unusable.
    pub fn open(path: &Path) -> Result<DataDir, DataDirError> {
        fs::create_dir_all(path).map_err(io_error("create directory", path))?;
        let path = path.canonicalize().map_err(io_error("find", path))?;
        let lock = lock::lock(&path)?;
        check_version(&path)?;
        Ok(DataDir { path, _lock: lock })
    }

    /// Returns the absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Binds the directory to the cluster whose CA certificate, in `cluster_dir`, is `ca`. It may be DER or PEM, but
    /// must be the same each time. After the first call, no other cluster is accepted.
    ///
    /// # Errors
    /// Fails if the directory is bound to another cluster.
    pub fn bind_cluster(&self, ca: &[u8], cluster_dir: &Path) -> Result<(), DataDirError> {
        let file = self.path.join("CLUSTER");
        let mine = format!("{}\n", hex::encode(sha2::Sha256::digest(ca)));
        match fs::read_to_string(&file) {
            Ok(found) if found == mine => Ok(()),
            Ok(_) => Err(DataDirError::OtherCluster {
                path: self.path.clone(),
                cluster_dir: cluster_dir.to_owned(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => write(&self.path, "CLUSTER", &mine),
            Err(error) => Err(unreadable(&file, error)),
        }
    }

    /// Unbinds the directory from its cluster. It must not contain any data of that cluster.
    ///
    /// # Errors
    /// On failure, the directory may still be bound.
    pub fn unbind_cluster(&self) -> Result<(), DataDirError> {
        atomic_file::remove(&self.path, "CLUSTER").map_err(io_error("remove", &self.path.join("CLUSTER")))
    }
}

fn unreadable(path: &Path, error: io::Error) -> DataDirError {
    match error.kind() {
        io::ErrorKind::InvalidData => DataDirError::Corrupt { path: path.to_owned() },
        _ => io_error("read", path)(error),
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |source| DataDirError::Io { action, path, source }
}

fn check_version(dir: &Path) -> Result<(), DataDirError> {
    let path = dir.join("VERSION");
    match fs::read_to_string(&path) {
        Ok(text) => match text.trim().parse() {
            Ok(VERSION) => Ok(()),
            Ok(found) if found > VERSION => Err(DataDirError::Newer { path: dir.to_owned(), found }),
            _ => Err(DataDirError::Invalid {
                path,
                why: "is not a version number: this is not a Trow data directory",
            }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            write(dir, "VERSION", &format!("{VERSION}\n"))
        }
        Err(error) => Err(unreadable(&path, error)),
    }
}

fn write(dir: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    atomic_file::write(dir, name, text.as_bytes()).map_err(io_error("write", &dir.join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_a_newer_version_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("VERSION"), "2\n").unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Newer { found: 2, .. })));
        fs::write(dir.path().join("VERSION"), "postgres").unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Invalid { .. })));
    }

    #[test]
    fn directory_of_another_cluster_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        data.bind_cluster(b"ca", Path::new("/c")).unwrap();
        data.bind_cluster(b"ca", Path::new("/c")).unwrap();
        let refused = data.bind_cluster(b"other", Path::new("/c")).unwrap_err();
        assert!(matches!(refused, DataDirError::OtherCluster { .. }), "{refused}");
    }

    #[test]
    fn damaged_files_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let damage = |name: &str| fs::write(dir.path().join(name), b"\xff\xfe").unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        damage("CLUSTER");
        let refused = data.bind_cluster(b"ca", Path::new("/c")).unwrap_err().to_string();
        assert!(refused.contains("CLUSTER is corrupt") && refused.contains("restore it"), "{refused}");
        drop(data);
        damage("VERSION");
        let refused = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("VERSION is corrupt") && refused.contains("restore it"), "{refused}");
    }
}
