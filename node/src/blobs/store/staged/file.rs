//! The file of a blob that is still arriving.

use std::fs::{self, File};
use std::io::{self, IoSlice, Write as _};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::blobs::store::blocking;
use crate::blobs::store::error::StoreError;

/// Removes the file when it is dropped, unless it was renamed.
pub(super) struct StagedFile {
    pub(super) path: PathBuf,
    /// Open from the first byte to the last fsync. If the kernel fails to write bytes back in between, only who had the
    /// file open then gets the error.
    pub(super) file: Arc<File>,
}

impl StagedFile {
    pub(super) fn create(path: PathBuf) -> Result<StagedFile, StoreError> {
        let file = File::options().read(true).write(true).create_new(true).open(&path);
        let file = file.map_err(|err| StoreError::io("create", &path, err))?;
        Ok(StagedFile { path, file: Arc::new(file) })
    }

    pub(super) fn reader(&self) -> StagedReader {
        StagedReader { file: Arc::clone(&self.file), path: self.path.clone() }
    }

    /// Says that the file has another name now, so that there is nothing to remove.
    pub(super) fn was_renamed(mut self) {
        self.path = PathBuf::new();
    }
}

/// Appends all `pieces` in as few calls as can be. Blocks.
pub(super) fn append(mut file: &File, pieces: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = pieces.iter().map(|bytes| IoSlice::new(bytes)).collect();
    let mut left = &mut slices[..];
    while !left.is_empty() {
        match file.write_vectored(left) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut left, written),
            Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
            Err(err) => return Err(err),
        }
    }
    Ok(())
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        if path.as_os_str().is_empty() {
            return;
        }
        // Removing a large file takes a while, so it is not done on this thread if there is a runtime.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(move || fs::remove_file(path))),
            Err(_) => drop(fs::remove_file(path)),
        }
    }
}

/// Reads a staged file while more is written to it, and also after the blob was held or dropped.
#[derive(Clone)]
pub struct StagedReader {
    file: Arc<File>,
    path: PathBuf,
}

impl StagedReader {
    /// The `len` bytes at `offset`. They must be in the file already, see [`Staged::written`](super::Staged::written).
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn read(&self, offset: u64, len: usize) -> Result<Bytes, StoreError> {
        let (file, path) = (Arc::clone(&self.file), self.path.clone());
        blocking(move || {
            let mut bytes = vec![0; len];
            file.read_exact_at(&mut bytes, offset).map_err(|err| StoreError::io("read", &path, err))?;
            Ok(Bytes::from(bytes))
        })
        .await
    }
}
