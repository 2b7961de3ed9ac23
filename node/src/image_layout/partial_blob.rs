//! A blob on its way into a layout. What has arrived outlives the process, so that the next one asks for the rest only.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use trow_raft_types::Hasher;

use super::reader::hash;
use super::{Blob, LayoutError};

/// The first bytes of a blob.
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
        // The medium may have been in other hands, and a link would lead the bytes out of it.
        if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
            return Err(LayoutError::invalid(&path, "it must be a regular file; remove it"));
        }
        let file = File::options().read(true).append(true).create(true).open(&path);
        let file = file.map_err(LayoutError::disk(&path))?;
        let (mut hasher, mut written) = (Hasher::new(blob.digest.algorithm()), 0);
        hash(&file, &mut hasher, |piece| written += piece.len() as u64).map_err(LayoutError::disk(&path))?;
        Ok(PartialBlob { blob, path, target, file, hasher, written })
    }

    /// How many bytes it has.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Whether bytes are still to come.
    pub fn needs_more(&self) -> bool {
        self.written < self.blob.size
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), LayoutError> {
        self.file.write_all(bytes).map_err(LayoutError::disk(&self.path))?;
        self.hasher.update(bytes);
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Makes it a blob of the layout.
    ///
    /// # Errors
    /// [`LayoutError::Damaged`] if the bytes are wrong; they are thrown away. Or the disk refuses.
    pub fn finish(self) -> Result<(), LayoutError> {
        let disk = LayoutError::disk(&self.path);
        let found = Blob { digest: self.hasher.finish(), size: self.written };
        if found != self.blob {
            fs::remove_file(&self.path).map_err(&disk)?;
            let why = format!("received {} bytes with digest {}", found.size, found.digest);
            return Err(LayoutError::Damaged(self.target, why));
        }
        put_in_place(&self.file, &self.path, &self.target)
    }
}

/// Gives the complete `file` at `path` its name, once its bytes are on the disk.
pub(super) fn put_in_place(file: &File, path: &Path, target: &Path) -> Result<(), LayoutError> {
    let disk = LayoutError::disk(path);
    file.sync_all().map_err(&disk)?;
    target.parent().map_or(Ok(()), fs::create_dir_all).map_err(&disk)?;
    fs::rename(path, target).map_err(&disk)
}
