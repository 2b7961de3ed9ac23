//! A new state file, made of rows while they arrive.

use std::path::PathBuf;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tonic::Status;
use trow_raft_state::{Import, ImportError};
use trow_raft_types::{Algorithm, Hasher};

use crate::machine::Machine;

/// A state file outside the place of the current one. It is deleted unless it is marked as taken.
pub(in crate::metadata) struct ReceivedFile {
    pub(in crate::metadata) path: PathBuf,
    pub(super) taken: bool,
}

impl Drop for ReceivedFile {
    fn drop(&mut self) {
        if !self.taken {
            // A file that stays all the same is deleted at the next start.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// A file under construction. A thread writes the rows, and each is checked first.
pub(super) struct NewFile {
    rows: mpsc::Sender<Bytes>,
    writing: JoinHandle<Result<(Import, ReceivedFile), ImportError>>,
    hash: Hasher,
    /// Bytes that were announced, and that came.
    size: u64,
    received: u64,
}

/// Why there is no new state file.
pub(super) enum NewFileError {
    /// The transfer failed.
    Transfer(Status),
    /// The rows make no state, or cannot be written.
    Rows(ImportError),
    /// The thread panicked.
    Panic(JoinError),
}

impl From<ImportError> for NewFileError {
    fn from(error: ImportError) -> Self {
        NewFileError::Rows(error)
    }
}

impl From<JoinError> for NewFileError {
    fn from(error: JoinError) -> Self {
        NewFileError::Panic(error)
    }
}

impl NewFile {
    /// Begins a file for rows of `size` bytes.
    pub(super) fn begin(machine: &Machine, size: u64) -> NewFile {
        let file = ReceivedFile { path: machine.scratch("incoming"), taken: false };
        let (rows, received) = mpsc::channel(4);
        let writing = spawn_blocking(move || write(file, received));
        NewFile { rows, writing, hash: Hasher::new(Algorithm::Sha256), size, received: 0 }
    }

    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Bytes that are still to come.
    pub(super) fn missing(&self) -> u64 {
        self.size - self.received
    }

    /// Counts data that came. False if that is more than was announced.
    pub(super) fn count(&mut self, data: &[u8]) -> bool {
        if data.len() as u64 > self.missing() {
            return false;
        }
        self.received += data.len() as u64;
        self.hash.update(data);
        true
    }

    /// Writes data that was counted. False if writing has failed, for which [`NewFile::finish`] gives the
    /// reason.
    pub(super) async fn write(&self, data: Bytes) -> bool {
        self.rows.send(data).await.is_ok()
    }

    /// Whether `digest` is that of all data that came.
    pub(super) fn has_digest(&self, digest: &[u8]) -> bool {
        digest == self.hash.clone().finish().as_bytes()
    }

    /// Ends the file when the transfer has ended. A returned file is complete and durable.
    pub(super) async fn finish(self, transfer: Result<(), Status>) -> Result<ReceivedFile, NewFileError> {
        drop(self.rows);
        // First, because a mistake in the rows says more than how the transfer ended.
        let (import, file) = self.writing.await??;
        transfer.map_err(NewFileError::Transfer)?;
        Ok(spawn_blocking(move || import.finish().map(|()| file)).await??)
    }
}

/// The file is deleted after its last write, however this ends.
fn write(file: ReceivedFile, mut rows: mpsc::Receiver<Bytes>) -> Result<(Import, ReceivedFile), ImportError> {
    let mut import = Import::create(&file.path)?;
    while let Some(bytes) = rows.blocking_recv() {
        import.push(&bytes)?;
    }
    Ok((import, file))
}
