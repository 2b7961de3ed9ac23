//! A *fill*: the download of one blob to this node, which clients can read while it runs.
//!
//! A task ([`run`]) writes the bytes to a staged file. Readers follow in that file, so they hold up neither
//! the task nor each other. If there is no room for the file, the bytes pass through a [`window`] in memory.
//!
//! Readers get the bytes in order, and the last [`WITHHELD`] only after the digest is verified. If it is
//! wrong, every reader gets an error.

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
use trow_raft_types::Digest;

use crate::blobs::store::StagedReader;
use positions::Positions;
use window::Window;

/// Bytes at the end that are withheld until the digest is known to match. Readers are behind by these, and by
/// what is not written to the file yet: far less than 1 MiB.
const WITHHELD: u64 = 64 << 10;
/// The most that a reader takes at once.
const READ: u64 = 256 << 10;

/// A blob that is being fetched, or was a moment ago.
pub struct Fill {
    /// The repository that it is fetched from.
    pub name: UpstreamName,
    /// The digest that its bytes must have.
    pub digest: Digest,
    /// How many bytes there must be.
    pub size: u64,
    progress: watch::Sender<Progress>,
    positions: Positions,
}

/// How far the fill is. Bytes below `in_file` are in the file, and later ones in the window.
#[derive(Clone, Default)]
struct Progress {
    /// Bytes below may be read.
    readable: u64,
    file: Option<StagedReader>,
    in_file: u64,
    window: Option<Arc<Window>>,
    /// The upstream itself sends the bytes, and not another node.
    from_upstream: bool,
    end: Option<Result<(), PullError>>,
}

/// Why a reader does not go on.
#[derive(Debug)]
pub enum Stopped {
    /// The fill failed.
    Failed(PullError),
    /// The blob is not being stored, and the wanted bytes are outside of the memory window.
    Passed,
}

impl Fill {
    /// Of which nothing has come yet.
    pub fn new(name: UpstreamName, digest: Digest, size: u64) -> Arc<Fill> {
        let (progress, positions) = (watch::Sender::default(), Positions::default());
        Arc::new(Fill { name, digest, size, progress, positions })
    }

    /// A reader of `range`.
    pub fn reader(self: &Arc<Fill>, range: Range<u64>) -> Reader {
        let id = self.positions.add(range.start);
        let end = range.end.min(self.size);
        Reader { progress: self.progress.subscribe(), fill: Arc::clone(self), id, at: range.start, end }
    }

    /// Whether it ended without the blob.
    pub fn has_failed(&self) -> bool {
        matches!(self.progress.borrow().end, Some(Err(_)))
    }

    /// Whether nothing more comes.
    pub fn has_ended(&self) -> bool {
        self.progress.borrow().end.is_some()
    }

    /// Whether the bytes come from the upstream. Only then may other nodes read from this fill.
    pub fn is_source(&self) -> bool {
        let progress = self.progress.borrow();
        progress.from_upstream && progress.readable > 0 && !matches!(progress.end, Some(Err(_)))
    }

    /// Whether anybody reads.
    pub fn is_wanted(&self) -> bool {
        self.progress.receiver_count() > 0
    }

    /// Records whether the bytes now come from the upstream or from another node.
    fn comes_from_upstream(&self, is_so: bool) {
        self.progress.send_modify(|progress| progress.from_upstream = is_so);
    }

    /// The bytes are written to this file.
    pub fn show_file(&self, file: StagedReader) {
        self.progress.send_modify(|progress| progress.file = Some(file));
    }

    /// Bytes below `written` are in the file.
    pub fn show_written(&self, written: u64) {
        self.progress.send_if_modified(|progress| {
            progress.in_file = written;
            false
        });
        self.advance(written);
    }

    /// Bytes from `at` on pass through the window, and those before stay in the file.
    fn show_window(&self, at: u64, window: Arc<Window>) {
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

    /// Records that the blob is complete and its digest is right.
    pub fn verified(&self) {
        self.progress.send_modify(|progress| {
            progress.readable = self.size;
            progress.end = Some(Ok(()));
        });
    }

    /// It failed, unless it ended before.
    pub fn failed(&self, error: PullError) {
        self.progress.send_if_modified(|progress| {
            let first = progress.end.is_none();
            if first {
                progress.end = Some(Err(error));
            }
            first
        });
    }

    /// The error for an upstream that sends the wrong bytes.
    fn bad(&self, why: &str) -> PullError {
        PullError::Bad(format!("upstream {}: {why} {}", self.name.host(), self.digest))
    }
}

/// Reads a range of a fill as it arrives.
pub struct Reader {
    fill: Arc<Fill>,
    progress: watch::Receiver<Progress>,
    /// Among the positions.
    id: u64,
    at: u64,
    end: u64,
}

impl Reader {
    /// The repository that the bytes are fetched from.
    pub fn name(&self) -> &UpstreamName {
        &self.fill.name
    }

    /// The next byte that is read.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Waits for the first bytes of the blob, whatever this reader's range is; for a small blob, for all of
    /// them. Returns `true` if the blob is being stored.
    pub async fn opened(&mut self) -> Result<bool, Stopped> {
        let come = |progress: &Progress| progress.end.is_some() || progress.readable > 0;
        let progress = self.progress.wait_for(come).await.map(|progress| progress.clone());
        match progress {
            Ok(Progress { end: Some(Err(error)), .. }) => Err(Stopped::Failed(error)),
            Ok(progress) => match &progress.window {
                Some(window) if self.at >= progress.in_file && !window.passes(self.at) => {
                    Err(Stopped::Passed)
                }
                window => Ok(window.is_none()),
            },
            Err(_) => Err(Stopped::Failed(PullError::Failed)),
        }
    }

    /// The next bytes, `None` after the last of the range.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Stopped> {
        if self.at >= self.end {
            return Ok(None);
        }
        let at = self.at;
        let come = |progress: &Progress| progress.end.is_some() || progress.readable > at;
        let progress = match self.progress.wait_for(come).await {
            Ok(progress) => progress.clone(),
            Err(_) => return Err(Stopped::Failed(PullError::Failed)),
        };
        if let Some(Err(error)) = progress.end {
            return Err(Stopped::Failed(error));
        }
        let until = progress.readable.min(self.end);
        let bytes = match (&progress.file, &progress.window) {
            (Some(file), _) if at < progress.in_file => {
                let len = READ.min(until.min(progress.in_file) - at);
                file.read(at, len as usize).await.map_err(|error| {
                    tracing::error!(digest = %self.fill.digest, cause = %error, "failed to read back fetched blob, pull aborted");
                    Stopped::Failed(PullError::Failed)
                })?
            }
            (_, Some(window)) => window.read(at, (until - at).min(READ)).ok_or(Stopped::Passed)?,
            _ => return Err(Stopped::Failed(PullError::Failed)),
        };
        self.at += bytes.len() as u64;
        self.fill.positions.moved_to(self.id, self.at);
        Ok(Some(bytes))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.fill.positions.remove(self.id);
    }
}
