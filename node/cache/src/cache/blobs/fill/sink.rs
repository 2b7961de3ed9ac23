//! The destination of a fill: a staged file, or an in-memory window if there is no disk space.
//!
//! The blob is stored only if it matches its digest.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use trow_api_oci::upstreams::PullError;
use trow_blobs::store::{PersistError, Staged, StoreError};
use trow_raft_types::{Hasher, RepoName};

use super::sources::SentBy;
use super::window::Window;
use super::{Fill, READ_CHUNK};
use crate::cache::local_blobs::LocalBlobs;

/// The writer for one fill.
pub struct Sink<'a> {
    fill: &'a Fill,
    local: &'a LocalBlobs,
    /// The number of bytes written so far.
    at: u64,
    target: Option<Target>,
    /// Whether some of the data came from another node.
    from_node: bool,
    /// The repository that the data was fetched from, according to the first node that reported one.
    origin: Option<RepoName>,
}

enum Target {
    File(Staged),
    Window(Arc<Window>, Hasher),
}

/// A failed write to the sink.
pub enum SinkError {
    /// There is no disk space to extend the file. See [`Sink::switch_to_window`].
    Full,
    /// The fill has failed.
    Failed(PullError),
}

/// The outcome of a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillOutcome {
    /// The blob is stored. `from_node` is set if some of its bytes came from another node.
    Stored { from_node: bool },
    /// All bytes were forwarded, and the blob is not stored.
    PassedThrough,
    /// The fill failed, and its readers received the error.
    Failed,
}

impl<'a> Sink<'a> {
    /// Creates a sink that stores the blob of `fill` in `local`.
    pub fn new(fill: &'a Fill, local: &'a LocalBlobs) -> Sink<'a> {
        Sink { fill, local, at: 0, target: None, from_node: false, origin: None }
    }

    /// Returns the offset of the next byte to write.
    pub fn offset(&self) -> u64 {
        self.at
    }

    /// Prepares for data from a source. Before the first byte, opens the staged file, or the window if there is
    /// no disk space.
    pub async fn begin(&mut self, sent_by: SentBy) -> Result<(), SinkError> {
        self.fill.set_from_upstream(matches!(sent_by, SentBy::Upstream));
        if let SentBy::Node { origin } = sent_by {
            self.from_node = true;
            self.origin = self.origin.take().or(origin);
        }
        if self.target.is_some() {
            return Ok(());
        }
        let algorithm = self.fill.digest.algorithm();
        let staged = async {
            let mut staged = self.local.store.stage_cached(Some(algorithm), Some(self.fill.size)).await?;
            Ok((staged.reader().await?, staged))
        };
        match staged.await {
            Ok((file, staged)) => {
                self.fill.publish_file(file);
                self.target = Some(Target::File(staged));
            }
            Err(StoreError::NoSpace) => self.open_window(Hasher::new(algorithm)),
            Err(error) => return Err(SinkError::Failed(self.store_failed(&error))),
        }
        Ok(())
    }

    /// Writes a chunk. When writing to a window, waits for slow readers.
    pub async fn write(&mut self, piece: Bytes) -> Result<(), SinkError> {
        let len = piece.len() as u64;
        match &mut self.target {
            Some(Target::File(staged)) => {
                let written = staged.write(piece).await;
                self.at += len;
                self.publish(written)
            }
            Some(Target::Window(window, hash)) => {
                if !self.fill.has_readers() {
                    return Err(SinkError::Failed(PullError::Failed));
                }
                hash.update(&piece);
                window.push(&self.fill.positions, piece).await;
                self.at += len;
                self.fill.advance(self.at);
                Ok(())
            }
            None => Err(SinkError::Failed(PullError::Failed)),
        }
    }

    /// Flushes buffered data to the file, making it available to readers.
    pub async fn flush(&mut self) -> Result<(), SinkError> {
        let Some(Target::File(staged)) = &mut self.target else { return Ok(()) };
        let flushed = staged.flush().await;
        self.publish(flushed)
    }

    /// Publishes the readable length of the file.
    fn publish(&mut self, result: Result<(), StoreError>) -> Result<(), SinkError> {
        let Some(Target::File(staged)) = &self.target else { return Ok(()) };
        match result {
            Ok(()) => {
                self.fill.publish_written(staged.written());
                Ok(())
            }
            Err(StoreError::NoSpace) => Err(SinkError::Full),
            Err(error) => Err(SinkError::Failed(self.store_failed(&error))),
        }
    }

    /// Switches to the memory window because the disk is full. The file's contents remain readable. Buffered
    /// data that was not written must be fetched again.
    pub async fn switch_to_window(&mut self) -> Result<(), PullError> {
        let Some(Target::File(mut staged)) = self.target.take() else { return Err(PullError::Failed) };
        let file = staged.reader().await.map_err(|error| self.store_failed(&error))?;
        let written = staged.written();
        drop(staged);
        let mut hash = Hasher::new(self.fill.digest.algorithm());
        let mut at = 0;
        while at < written {
            let len = READ_CHUNK.min(written - at) as usize;
            let bytes = file.read(at, len).await.map_err(|error| self.store_failed(&error))?;
            at += bytes.len() as u64;
            hash.update(&bytes);
        }
        self.at = written;
        self.open_window(hash);
        Ok(())
    }

    fn open_window(&mut self, hash: Hasher) {
        tracing::warn!(digest = %self.fill.digest, name = %self.fill.name, "no space to cache upstream blob, streaming it uncached");
        let window = Arc::new(Window::starting_at(self.at));
        self.fill.publish_window(self.at, Arc::clone(&window));
        self.target = Some(Target::Window(window, hash));
    }

    /// Verifies the digest, releases the withheld bytes to readers, and stores the blob.
    pub async fn finish(mut self) -> FillOutcome {
        let fill = self.fill;
        let mut staged = match self.target.take() {
            Some(Target::File(mut staged)) => match staged.matches_digest(&fill.digest).await {
                Ok(true) => staged,
                Ok(false) => return self.digest_mismatch(),
                Err(error) => {
                    fill.fail(self.store_failed(&error));
                    return FillOutcome::Failed;
                }
            },
            Some(Target::Window(_, hash)) if hash.clone().finish() == fill.digest => {
                fill.mark_verified();
                return FillOutcome::PassedThrough;
            }
            _ => return self.digest_mismatch(),
        };
        fill.publish_written(staged.written());
        fill.mark_verified();
        // This repository counts as the origin only if its upstream sent every byte.
        let origin = match self.from_node {
            true => self.origin.take(),
            false => Some(fill.name.as_stored().clone()),
        };
        self.local.origins.record_fetch(&fill.digest, fill.name.as_stored());
        staged.set_origin(self.local.origins.preferred(&fill.digest, origin));
        match staged.cache(&fill.digest).await {
            Ok(_) => FillOutcome::Stored { from_node: self.from_node },
            Err(PersistError::DigestMismatch { .. }) => self.digest_mismatch(),
            Err(PersistError::Store(error)) => {
                self.store_failed(&error);
                FillOutcome::PassedThrough
            }
        }
    }

    fn digest_mismatch(&self) -> FillOutcome {
        tracing::warn!(digest = %self.fill.digest, name = %self.fill.name, "upstream blob does not match its digest, pulls aborted");
        self.fill.fail(self.fill.invalid_data("sent content that does not match the digest"));
        FillOutcome::Failed
    }

    fn store_failed(&self, error: &StoreError) -> PullError {
        match error {
            StoreError::NoSpace => {
                tracing::warn!(digest = %self.fill.digest, "no space to cache upstream blob");
            }
            error => {
                tracing::error!(digest = %self.fill.digest, cause = error as &dyn Error, "failed to store upstream blob");
            }
        }
        PullError::Failed
    }
}
