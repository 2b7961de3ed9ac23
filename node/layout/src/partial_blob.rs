//! Resumable blob writes. Partial data survives the process, so that the next run fetches only the remainder.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use trow_raft_types::Hasher;

use super::reader::hash;
use super::{Blob, LayoutError};

/// A partially written blob.
pub struct PartialBlob {
    blob: Blob,
    path: PathBuf,
    target: PathBuf,
    file: File,
    hasher: Hasher,
    written: u64,
}

impl PartialBlob {
    pub(super) fn open(blob: Blob, path: PathBuf, target: PathBuf) -> Result<Self, LayoutError> {
        // The medium is untrusted, and a link could redirect writes outside it.
        if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
            return Err(LayoutError::invalid(&path, "it must be a regular file; remove it"));
        }
        let file = File::options().read(true).append(true).create(true).open(&path);
        let file = file.map_err(LayoutError::io(&path))?;
        let (mut hasher, mut written) = (Hasher::new(blob.digest.algorithm()), 0);
        hash(&file, &mut hasher, |piece| written += piece.len() as u64).map_err(LayoutError::io(&path))?;
        Ok(PartialBlob { blob, path, target, file, hasher, written })
    }

    /// Returns the number of bytes written.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns whether the blob is incomplete.
    pub fn needs_more(&self) -> bool {
        self.written < self.blob.size
    }

    /// Appends data.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), LayoutError> {
        self.file.write_all(bytes).map_err(LayoutError::io(&self.path))?;
        self.hasher.update(bytes);
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Verifies the blob and adds it to the layout.
    ///
    /// # Errors
    /// [`LayoutError::Corrupt`] if the data does not match, in which case it is discarded. Also fails on
    /// an I/O error.
    pub fn finish(self) -> Result<(), LayoutError> {
        let disk = LayoutError::io(&self.path);
        let found = Blob { digest: self.hasher.finish(), size: self.written };
        if found != self.blob {
            fs::remove_file(&self.path).map_err(&disk)?;
            let why = format!("received {} bytes with digest {}", found.size, found.digest);
            return Err(LayoutError::Corrupt(self.target, why));
        }
        persist(&self.file, &self.path, &self.target)
    }
}

/// Syncs the complete `file` at `path`, then renames it to `target`.
pub(super) fn persist(file: &File, path: &Path, target: &Path) -> Result<(), LayoutError> {
    let disk = LayoutError::io(path);
    file.sync_all().map_err(&disk)?;
    target.parent().map_or(Ok(()), fs::create_dir_all).map_err(&disk)?;
    fs::rename(path, target).map_err(&disk)
}
