//! The temporary file of a staged blob.

use std::fs::{self, File};
use std::io::{self, IoSlice, Write as _};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::store::buffer::{self, Buffer};
use crate::store::copies::CopyFile;
use crate::store::error::StoreError;
use crate::store::{blocking, nonblocking};

/// A staged file, which is deleted on drop unless it was renamed or belongs to the read cache.
pub(super) struct StagedFile {
    pub(super) path: PathBuf,
    /// Kept open from the first write to the last fsync, because the kernel reports a write-back error only to
    /// descriptors that were open at the time.
    pub(super) file: Arc<File>,
    copy: Option<Arc<CopyFile>>,
}

impl StagedFile {
    pub(super) fn create(path: PathBuf, copy: Option<Arc<CopyFile>>) -> Result<StagedFile, StoreError> {
        let file = File::options().read(true).write(true).create_new(true).open(&path);
        let file = file.map_err(|err| StoreError::io("create", &path, err))?;
        Ok(StagedFile { path, file: Arc::new(file), copy })
    }

    pub(super) fn reader(&self) -> StagedReader {
        StagedReader { file: Arc::clone(&self.file), path: self.path.clone(), copy: self.copy.clone() }
    }

    /// Marks the file as renamed, so that it is not deleted on drop.
    pub(super) fn mark_renamed(mut self) {
        self.path = PathBuf::new();
    }
}

/// Appends all `pieces` with as few system calls as possible. Blocks.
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
        if path.as_os_str().is_empty() || self.copy.is_some() {
            return;
        }
        // Deleting a large file is slow, so use a blocking thread if there is a runtime.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(move || fs::remove_file(path))),
            Err(_) => drop(fs::remove_file(path)),
        }
    }
}

/// Reads a staged file while it is being written, and also after the blob was persisted or dropped.
#[derive(Clone)]
pub struct StagedReader {
    file: Arc<File>,
    path: PathBuf,
    copy: Option<Arc<CopyFile>>,
}

impl StagedReader {
    /// Reads `len` bytes at `offset`. They must already be written, see [`Staged::written`](super::Staged::written).
    ///
    /// # Errors
    /// The file cannot be read. [`StoreError::NoSpace`] if it is a copy that was evicted.
    pub async fn read(&self, offset: u64, len: usize) -> Result<Bytes, StoreError> {
        Ok(self.read_into(vec![0; len], offset).await?.into())
    }

    /// Like [`StagedReader::read`], but may return fewer than `max` bytes, to limit the memory of many downloads.
    ///
    /// # Errors
    /// See [`StagedReader::read`].
    pub async fn read_piece(&self, offset: u64, max: usize) -> Result<Bytes, StoreError> {
        match max.min(buffer::piece_max()) {
            len @ ..=buffer::SMALL_PIECE => self.read(offset, len).await,
            len => Ok(self.read_into(Buffer::take(len), offset).await?.into_bytes()),
        }
    }

    async fn read_into<B: AsMut<[u8]> + Send + 'static>(
        &self,
        mut into: B,
        offset: u64,
    ) -> Result<B, StoreError> {
        let read = match nonblocking::read(&self.file, into.as_mut(), offset) {
            Some(()) => Ok(into),
            None => {
                let file = Arc::clone(&self.file);
                blocking(move || file.read_exact_at(into.as_mut(), offset).map(|()| into)).await
            }
        };
        // A write after the truncation leaves a hole, which reads as zeros.
        if self.copy.as_ref().is_some_and(|copy| copy.is_revoked()) {
            return Err(StoreError::NoSpace);
        }
        read.map_err(|err| StoreError::io("read", &self.path, err))
    }
}
