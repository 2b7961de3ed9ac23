//! The destination of a fill: a staged file, or an in-memory window if there is no disk space.

use std::sync::Arc;

use bytes::Bytes;
use trow_api_oci::upstreams::PullError;
use trow_raft_types::Hasher;

use super::window::Window;
use super::{Fill, READ_CHUNK};
use crate::store::{Staged, StoreError};

/// The writer for one fill. Dropping it fails the fill, unless the fill has ended.
pub struct Sink<'a> {
    pub(super) fill: &'a Fill,
    /// The number of bytes written so far.
    at: u64,
    target: Option<Target>,
}

enum Target {
    File(Staged),
    Window(Arc<Window>, Hasher),
}

/// A failed write to the sink.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// The file cannot be written. After [`StoreError::NoSpace`], see [`Sink::switch_to_window`].
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data would be neither stored nor read.
    #[error("the blob has no destination")]
    Discarded,
    /// The data does not match the digest.
    #[error("the content does not match the digest")]
    DigestMismatch,
}

impl<'a> Sink<'a> {
    /// Creates the sink of `fill`. It accepts data once a file or a window is opened.
    pub fn new(fill: &'a Fill) -> Sink<'a> {
        Sink { fill, at: 0, target: None }
    }

    /// Returns the offset of the next byte to write.
    pub fn offset(&self) -> u64 {
        self.at
    }

    /// Returns whether a file or a window is open.
    pub fn is_open(&self) -> bool {
        self.target.is_some()
    }

    /// Directs the data to the empty file `staged`.
    ///
    /// # Errors
    /// The file cannot be created.
    pub async fn open_file(&mut self, mut staged: Staged) -> Result<(), StoreError> {
        self.fill.publish_file(staged.reader().await?);
        self.target = Some(Target::File(staged));
        Ok(())
    }

    /// Directs further data to the memory window. The contents of an open file remain readable. Buffered data
    /// that was not written to it must be fetched again.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn switch_to_window(&mut self) -> Result<(), StoreError> {
        let mut hash = Hasher::new(self.fill.digest.algorithm());
        self.at = 0;
        if let Some(Target::File(mut staged)) = self.target.take() {
            let (file, written) = (staged.reader().await?, staged.written());
            drop(staged);
            while self.at < written {
                let bytes = file.read(self.at, READ_CHUNK.min(written - self.at) as usize).await?;
                self.at += bytes.len() as u64;
                hash.update(&bytes);
            }
        }
        let window = Arc::new(Window::starting_at(self.at));
        self.fill.publish_window(self.at, Arc::clone(&window));
        self.target = Some(Target::Window(window, hash));
        Ok(())
    }

    /// Writes a chunk. When writing to a window, waits for slow readers.
    pub(super) async fn write(&mut self, piece: Bytes) -> Result<(), SinkError> {
        let len = piece.len() as u64;
        match &mut self.target {
            Some(Target::File(staged)) => {
                staged.write(piece).await?;
                self.at += len;
                self.fill.publish_written(staged.written());
            }
            Some(Target::Window(window, hash)) if self.fill.has_readers() => {
                hash.update(&piece);
                window.push(&self.fill.positions, piece).await;
                self.at += len;
                self.fill.advance(self.at);
            }
            _ => return Err(SinkError::Discarded),
        }
        Ok(())
    }

    /// Flushes buffered data to the file, making it available to readers.
    pub(super) async fn flush(&mut self) -> Result<(), SinkError> {
        if let Some(Target::File(staged)) = &mut self.target {
            staged.flush().await?;
            self.fill.publish_written(staged.written());
        }
        Ok(())
    }

    /// Verifies the digest and releases the withheld bytes to readers. Returns the file, unless the data passed
    /// through the window.
    ///
    /// # Errors
    /// The data does not match the digest, or cannot be written.
    pub async fn finish(&mut self) -> Result<Option<Staged>, SinkError> {
        self.flush().await?;
        let (is_intact, file) = match self.target.take() {
            Some(Target::File(mut staged)) => (staged.matches_digest(&self.fill.digest).await?, Some(staged)),
            Some(Target::Window(_, hash)) => (hash.finish() == self.fill.digest, None),
            None => return Err(SinkError::Discarded),
        };
        if !is_intact {
            return Err(SinkError::DigestMismatch);
        }
        self.fill.mark_verified();
        Ok(file)
    }
}

impl Drop for Sink<'_> {
    fn drop(&mut self) {
        self.fill.fail(PullError::Failed);
    }
}
