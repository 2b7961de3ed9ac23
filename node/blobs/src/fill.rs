//! A *fill*: the download of one blob to this node, which clients can read while it is in progress.
//!
//! The pull-through cache fills from upstream registries, and the [read cache](crate::read_cache) from peers.
//! One task writes the data to a [`Sink`], which is normally a staged file. Readers tail that file, so they
//! block neither the task nor each other. Without space for the file, the data can pass through an in-memory
//! `window`.
//!
//! Readers receive the data in order, and the last `WITHHELD` bytes only after the digest is verified. On a
//! mismatch, every reader receives an error.

mod positions;
mod sink;
#[cfg(test)]
mod tests;
mod transfer;
mod window;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use trow_api_oci::upstreams::PullError;
use trow_raft_types::Digest;

use crate::store::{StagedReader, StoreError};
use positions::Positions;
pub use sink::{Sink, SinkError};
pub use transfer::{MIN_PROGRESS, STALL_TIMEOUT, TransferError};
use window::Window;

/// The number of trailing bytes withheld until the digest is verified. Including data not yet written to the
/// file, readers lag by far less than 1 MiB.
const WITHHELD: u64 = 64 << 10;
/// The maximum size of one read, in bytes.
const READ_CHUNK: u64 = 256 << 10;

/// A blob download that is in progress or has just ended.
pub struct Fill {
    /// The expected digest.
    pub digest: Digest,
    /// The expected size in bytes.
    pub size: u64,
    progress: watch::Sender<Progress>,
    positions: Positions,
}

/// The progress of a fill. Bytes below `in_file` are in the file, and later ones are in the window.
#[derive(Clone, Default)]
struct Progress {
    /// The number of bytes available to readers.
    readable: u64,
    file: Option<StagedReader>,
    in_file: u64,
    window: Option<Arc<Window>>,
    end: Option<Result<(), PullError>>,
}

/// The reason why a reader cannot continue.
#[derive(Debug)]
pub enum FillReadError {
    /// The fill failed.
    Failed(PullError),
    /// The blob is not being stored, and the requested bytes are outside the memory window.
    OutsideWindow,
}

impl Fill {
    /// Creates a fill that has received no data yet.
    pub fn new(digest: Digest, size: u64) -> Arc<Fill> {
        let (progress, positions) = (watch::Sender::default(), Positions::default());
        Arc::new(Fill { digest, size, progress, positions })
    }

    /// Returns a reader for `range`.
    pub fn reader(self: &Arc<Fill>, range: Range<u64>) -> Reader {
        let id = self.positions.add(range.start);
        let end = range.end.min(self.size);
        Reader { progress: self.progress.subscribe(), fill: Arc::clone(self), id, at: range.start, end }
    }

    /// Returns whether the fill has failed.
    pub fn has_failed(&self) -> bool {
        matches!(self.progress.borrow().end, Some(Err(_)))
    }

    /// Returns whether the fill has ended, successfully or not.
    pub fn has_ended(&self) -> bool {
        self.progress.borrow().end.is_some()
    }

    /// Returns the number of bytes that are available to readers.
    pub fn readable(&self) -> u64 {
        self.progress.borrow().readable
    }

    /// Waits until `bytes` are available to readers, or the fill has ended.
    pub async fn until_readable(&self, bytes: u64) {
        let is_there = |progress: &Progress| progress.end.is_some() || progress.readable >= bytes;
        // This cannot fail, since the sender lives as long as `self`.
        let _ = self.progress.subscribe().wait_for(is_there).await;
    }

    /// Returns whether the fill has any readers.
    pub fn has_readers(&self) -> bool {
        self.progress.receiver_count() > 0
    }

    /// Publishes the staged file to readers.
    fn publish_file(&self, file: StagedReader) {
        self.progress.send_modify(|progress| progress.file = Some(file));
    }

    /// Records that the file contains the first `written` bytes.
    fn publish_written(&self, written: u64) {
        self.progress.send_if_modified(|progress| {
            progress.in_file = written;
            false
        });
        self.advance(written);
    }

    /// Directs readers to `window` for bytes from `at` onwards. Earlier bytes remain in the file.
    fn publish_window(&self, at: u64, window: Arc<Window>) {
        self.progress.send_modify(|progress| {
            progress.in_file = at;
            progress.window = Some(window);
        });
    }

    /// Records that `len` bytes have arrived. The last of them are withheld from readers.
    fn advance(&self, len: u64) {
        let open = len.min(self.size.saturating_sub(WITHHELD));
        self.progress.send_if_modified(|progress| {
            let further = open > progress.readable;
            progress.readable = progress.readable.max(open);
            further
        });
    }

    /// Records that the blob is complete and matches its digest.
    fn mark_verified(&self) {
        self.progress.send_modify(|progress| {
            progress.readable = self.size;
            progress.end = Some(Ok(()));
        });
    }

    /// Fails the fill, unless it has already ended.
    pub fn fail(&self, error: PullError) {
        self.progress.send_if_modified(|progress| {
            let first = progress.end.is_none();
            if first {
                progress.end = Some(Err(error));
            }
            first
        });
    }
}

/// Reads a range of a fill as it arrives.
pub struct Reader {
    fill: Arc<Fill>,
    progress: watch::Receiver<Progress>,
    /// This reader's key in [`Positions`].
    id: u64,
    at: u64,
    end: u64,
}

impl Reader {
    /// Returns the offset of the next byte to read.
    pub fn offset(&self) -> u64 {
        self.at
    }

    /// Returns the range that has not been read yet.
    pub fn remaining(&self) -> Range<u64> {
        self.at..self.end
    }

    /// Returns the fill that this reader reads.
    pub fn fill(&self) -> &Fill {
        &self.fill
    }

    /// Waits for the first bytes of the blob, regardless of this reader's range, or for all of a small blob.
    /// Returns whether the blob is being stored.
    pub async fn wait_for_start(&mut self) -> Result<bool, FillReadError> {
        let come = |progress: &Progress| progress.end.is_some() || progress.readable > 0;
        let progress = self.progress.wait_for(come).await.map(|progress| progress.clone());
        match progress {
            Ok(Progress { end: Some(Err(error)), .. }) => Err(FillReadError::Failed(error)),
            Ok(progress) => match &progress.window {
                Some(window) if self.at >= progress.in_file && !window.covers(self.at) => {
                    Err(FillReadError::OutsideWindow)
                }
                window => Ok(window.is_none()),
            },
            Err(_) => Err(FillReadError::Failed(PullError::Failed)),
        }
    }

    /// Returns the next chunk, or `None` at the end of the range.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FillReadError> {
        if self.at >= self.end {
            return Ok(None);
        }
        let at = self.at;
        let come = |progress: &Progress| progress.end.is_some() || progress.readable > at;
        let progress = match self.progress.wait_for(come).await {
            Ok(progress) => progress.clone(),
            Err(_) => return Err(FillReadError::Failed(PullError::Failed)),
        };
        if let Some(Err(error)) = progress.end {
            return Err(FillReadError::Failed(error));
        }
        let until = progress.readable.min(self.end);
        let bytes = match (&progress.file, &progress.window) {
            (Some(file), _) if at < progress.in_file => {
                let len = READ_CHUNK.min(until.min(progress.in_file) - at);
                file.read_piece(at, len as usize).await.map_err(|error| {
                    // `NoSpace` means that the file was evicted.
                    if !matches!(error, StoreError::NoSpace) {
                        tracing::error!(digest = %self.fill.digest, cause = %error, "failed to read back fetched blob");
                    }
                    FillReadError::Failed(PullError::Failed)
                })?
            }
            (_, Some(window)) => {
                window.read(at, (until - at).min(READ_CHUNK)).ok_or(FillReadError::OutsideWindow)?
            }
            _ => return Err(FillReadError::Failed(PullError::Failed)),
        };
        self.at += bytes.len() as u64;
        self.fill.positions.advance(self.id, self.at);
        Ok(Some(bytes))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.fill.positions.remove(self.id);
    }
}
