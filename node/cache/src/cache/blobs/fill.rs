//! A *fill*: the download of one blob to this node, which clients can read while it is in progress.
//!
//! A task ([`run`]) writes the data to a staged file. Readers tail that file, so they block neither the task
//! nor each other. If there is no space for the file, the data passes through an in-memory [`window`].
//!
//! Readers receive the data in order, and the last [`WITHHELD`] bytes only after the digest is verified. On a
//! mismatch, every reader receives an error.

mod positions;
pub mod run;
mod sink;
pub mod sources;
mod window;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::store::StagedReader;
use trow_raft_types::Digest;

use positions::Positions;
use window::Window;

/// The number of trailing bytes withheld until the digest is verified. Including data not yet written to the
/// file, readers lag by far less than 1 MiB.
const WITHHELD: u64 = 64 << 10;
/// The maximum size of one read, in bytes.
const READ_CHUNK: u64 = 256 << 10;

/// A blob download that is in progress or has just ended.
pub struct Fill {
    /// The repository that the blob is fetched from.
    pub name: UpstreamName,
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
    /// Whether the data comes directly from the upstream rather than from another node.
    from_upstream: bool,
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
    pub fn new(name: UpstreamName, digest: Digest, size: u64) -> Arc<Fill> {
        let (progress, positions) = (watch::Sender::default(), Positions::default());
        Arc::new(Fill { name, digest, size, progress, positions })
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

    /// Returns whether data is arriving from the upstream. Only then may other nodes read from this fill.
    pub fn is_source(&self) -> bool {
        let progress = self.progress.borrow();
        progress.from_upstream && progress.readable > 0 && !matches!(progress.end, Some(Err(_)))
    }

    /// Returns whether the fill has any readers.
    pub fn has_readers(&self) -> bool {
        self.progress.receiver_count() > 0
    }

    /// Records whether the bytes now come from the upstream or from another node.
    fn set_from_upstream(&self, is_so: bool) {
        self.progress.send_modify(|progress| progress.from_upstream = is_so);
    }

    /// Publishes the staged file to readers.
    pub fn publish_file(&self, file: StagedReader) {
        self.progress.send_modify(|progress| progress.file = Some(file));
    }

    /// Records that the file contains the first `written` bytes.
    pub fn publish_written(&self, written: u64) {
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
    pub fn mark_verified(&self) {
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

    /// Returns the error for an upstream that sent invalid data.
    fn invalid_data(&self, why: &str) -> PullError {
        PullError::Bad(format!("upstream {}: {why} {}", self.name.host(), self.digest))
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
    /// Returns the repository that the blob is fetched from.
    pub fn name(&self) -> &UpstreamName {
        &self.fill.name
    }

    /// Returns the offset of the next byte to read.
    pub fn offset(&self) -> u64 {
        self.at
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
                file.read(at, len as usize).await.map_err(|error| {
                    tracing::error!(digest = %self.fill.digest, cause = %error, "failed to read back fetched blob, pull aborted");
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
