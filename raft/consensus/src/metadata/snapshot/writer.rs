//! Writes incoming snapshot rows to a new state file.

use std::path::PathBuf;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tonic::Status;
use trow_raft_state::{Import, ImportError};
use trow_raft_types::{Algorithm, Hasher};

use crate::state_machine::Machine;

/// A temporary state file, deleted on drop unless `keep` is set.
pub(in crate::metadata) struct ReceivedFile {
    pub(in crate::metadata) path: PathBuf,
    pub(super) keep: bool,
}

impl Drop for ReceivedFile {
    fn drop(&mut self) {
        if !self.keep {
            // If this fails, the file is deleted at the next startup.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// A writer for a new state file. A separate thread validates and writes each row.
pub(super) struct SnapshotWriter {
    rows: mpsc::Sender<Bytes>,
    writing: JoinHandle<Result<(Import, ReceivedFile), ImportError>>,
    hash: Hasher,
    /// The declared size in bytes.
    size: u64,
    received: u64,
}

/// An error creating the state file.
pub(super) enum SnapshotWriteError {
    /// The transfer failed.
    Transfer(Status),
    /// The rows are invalid or cannot be written.
    Rows(ImportError),
    /// The writer thread panicked.
    Panic(JoinError),
}

impl From<ImportError> for SnapshotWriteError {
    fn from(error: ImportError) -> Self {
        SnapshotWriteError::Rows(error)
    }
}

impl From<JoinError> for SnapshotWriteError {
    fn from(error: JoinError) -> Self {
        SnapshotWriteError::Panic(error)
    }
}

impl SnapshotWriter {
    /// Starts a new file for `size` bytes of rows.
    pub(super) fn begin(machine: &Machine, size: u64) -> SnapshotWriter {
        let file = ReceivedFile { path: machine.temp_path("incoming"), keep: false };
        let (rows, received) = mpsc::channel(4);
        let writing = spawn_blocking(move || write(file, received));
        SnapshotWriter { rows, writing, hash: Hasher::new(Algorithm::Sha256), size, received: 0 }
    }

    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Returns the number of bytes still expected.
    pub(super) fn remaining(&self) -> u64 {
        self.size - self.received
    }

    /// Counts and hashes received data. Returns `false` if it exceeds the declared size.
    pub(super) fn record(&mut self, data: &[u8]) -> bool {
        if data.len() as u64 > self.remaining() {
            return false;
        }
        self.received += data.len() as u64;
        self.hash.update(data);
        true
    }

    /// Writes data previously passed to [`SnapshotWriter::record`]. Returns `false` if writing has failed, in
    /// which case [`SnapshotWriter::finish`] returns the error.
    pub(super) async fn write(&self, data: Bytes) -> bool {
        self.rows.send(data).await.is_ok()
    }

    /// Returns whether `digest` matches the data received.
    pub(super) fn has_digest(&self, digest: &[u8]) -> bool {
        digest == self.hash.clone().finish().as_bytes()
    }

    /// Finishes the file after the transfer has ended. The returned file is complete and durable.
    pub(super) async fn finish(
        self,
        transfer: Result<(), Status>,
    ) -> Result<ReceivedFile, SnapshotWriteError> {
        drop(self.rows);
        // Check the writer first, because an error in the rows is more informative than the transfer's result.
        let (import, file) = self.writing.await??;
        transfer.map_err(SnapshotWriteError::Transfer)?;
        Ok(spawn_blocking(move || import.finish().map(|()| file)).await??)
    }
}

/// Imports the rows. Owns `file`, so that it is never deleted before the last write.
fn write(file: ReceivedFile, mut rows: mpsc::Receiver<Bytes>) -> Result<(Import, ReceivedFile), ImportError> {
    let mut import = Import::create(&file.path)?;
    while let Some(bytes) = rows.blocking_recv() {
        import.push(&bytes)?;
    }
    Ok((import, file))
}
