//! The file of one copy.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use trow_raft_types::Digest;

/// The part of a file name that follows the number, and precedes the digest.
const MARKER: &str = ".copy-";

/// Returns whether a file in `staging/` is a copy.
pub fn is_copy(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().contains(MARKER))
}

/// A complete or incomplete copy, shared by the cache's table, its writer and its readers.
#[derive(Debug)]
pub struct CopyFile {
    pub digest: Digest,
    /// The size of the whole blob, in bytes.
    pub size: u64,
    pub path: PathBuf,
    is_revoked: AtomicBool,
}

impl CopyFile {
    /// Names a copy after the unused path `staged`. Does not create the file.
    pub(super) fn new(staged: PathBuf, digest: Digest, size: u64) -> CopyFile {
        let mut path = staged.into_os_string();
        path.push(format!("{MARKER}{}", digest.hex()));
        CopyFile { digest, size, path: path.into(), is_revoked: AtomicBool::new(false) }
    }

    /// Returns whether the file was deleted. Data that was read before this returned false is valid.
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::SeqCst)
    }

    /// Deletes the file. It is truncated first, because a slow reader would otherwise keep its space. Blocks.
    pub(super) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
        let _ = File::options().write(true).truncate(true).open(&self.path);
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), cause = %error, "failed to delete leftover temporary file");
        }
    }

    /// Like [`CopyFile::revoke`], on a blocking thread if there is a runtime.
    pub(super) fn revoke_in_background(self: &Arc<Self>) {
        let file = Arc::clone(self);
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(move || file.revoke())),
            Err(_) => file.revoke(),
        }
    }
}
