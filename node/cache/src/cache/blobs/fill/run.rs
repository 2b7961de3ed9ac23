//! Runs a fill by copying data from its sources to the sink.
//!
//! If the source pauses, buffered data is flushed to readers within [`FLUSH_DELAY`]. An interrupted transfer
//! resumes at the same offset, and the fill fails after a few attempts without progress. A fill continues
//! without readers, unless the source has stalled or the blob cannot be stored.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_raft_types::NodeId;

use super::Fill;
pub use super::sink::FillOutcome;
use super::sink::{Sink, SinkError};
use super::sources::{OpenedSource, SentBy, Sources};
use crate::cache::blobs::upstream::{OpenError, STALL_TIMEOUT};
use crate::cache::local_blobs::LocalBlobs;

/// How long received bytes may stay in the buffer.
const FLUSH_DELAY: Duration = Duration::from_millis(20);
/// The maximum number of consecutive attempts that yield fewer than [`MIN_PROGRESS`] bytes.
const ATTEMPTS_MAX: u32 = 5;
const MIN_PROGRESS: u64 = 64 << 10;
/// A fill without readers releases its slot unless it receives [`MIN_PROGRESS`] bytes in this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before the first retry, which doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The longest `Retry-After` that a fill waits for, since its readers wait too.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);
/// How long to wait for the end of a body that had no `Content-Length`.
const EOF_TIMEOUT: Duration = Duration::from_millis(200);

/// Fetches the blob for all readers, and stores it in `local`.
pub async fn run(fill: &Fill, sources: &Sources, local: &LocalBlobs) -> FillOutcome {
    // Notify readers that the fill has ended, even if this task is dropped.
    let _guard = Guard(fill);
    let nodes = sources.nodes_with(fill).await;
    let mut transfer = Transfer { fill, sources, nodes, sink: Sink::new(fill, local) };
    match transfer.copy_all().await {
        Ok(()) => transfer.sink.finish().await,
        Err(error) => {
            fill.fail(error);
            FillOutcome::Failed
        }
    }
}

struct Guard<'a>(&'a Fill);

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0.fail(PullError::Failed);
    }
}

struct Transfer<'a> {
    fill: &'a Fill,
    sources: &'a Sources,
    /// Other nodes that have the blob and were not tried yet.
    nodes: VecDeque<NodeId>,
    sink: Sink<'a>,
}

/// The reason why reading a response body stopped early.
enum TransferError {
    /// The transfer was interrupted, and can be resumed from this or another source.
    Interrupted(String),
    /// There is no disk space to extend the file.
    Full,
    /// The fill has failed permanently.
    Failed(PullError),
}

impl From<SinkError> for TransferError {
    fn from(error: SinkError) -> TransferError {
        match error {
            SinkError::Full => TransferError::Full,
            SinkError::Failed(error) => TransferError::Failed(error),
        }
    }
}

impl Transfer<'_> {
    /// Copies the whole blob, opening another source whenever a transfer is interrupted.
    async fn copy_all(&mut self) -> Result<(), PullError> {
        let (mut tries, mut progress) = (0, 0);
        loop {
            let opened = self.sources.open(&mut self.nodes, self.fill, self.sink.offset()).await;
            let broke = match opened {
                Ok(opened) => {
                    let is_node = matches!(opened.sent_by, SentBy::Node { .. });
                    match self.copy_body(opened).await {
                        Ok(()) => return Ok(()),
                        Err(TransferError::Failed(error)) => return Err(error),
                        // A failed node is never retried, so this loop terminates.
                        Err(TransferError::Interrupted(why)) if is_node => {
                            tracing::debug!(digest = %self.fill.digest, at = self.sink.offset(), why, "blob transfer from peer interrupted");
                            continue;
                        }
                        Err(TransferError::Full) => {
                            self.sink.switch_to_window().await?;
                            continue;
                        }
                        Err(TransferError::Interrupted(why)) => {
                            PullError::Unavailable { why, retry: RETRY_AFTER_MAX }
                        }
                    }
                }
                Err(OpenError::Permanent(error)) => return Err(error),
                Err(OpenError::Transient(error)) if self.sink.offset() == 0 => return Err(error),
                Err(OpenError::Transient(error)) => error,
            };
            let at = self.sink.offset();
            if at >= progress + MIN_PROGRESS {
                (tries, progress) = (0, at);
            }
            tries += 1;
            tracing::debug!(digest = %self.fill.digest, name = %self.fill.name, at, tries, why = %broke, "blob transfer from upstream interrupted");
            if tries > ATTEMPTS_MAX || !self.fill.has_readers() && tries > 1 {
                return Err(broke);
            }
            let pause = match &broke {
                PullError::Unavailable { retry, .. } if *retry < RETRY_AFTER_MAX => *retry,
                _ => Duration::ZERO,
            };
            sleep(pause.max(INITIAL_BACKOFF * (1 << (tries - 1)))).await;
        }
    }

    /// Copies one response body to the sink.
    async fn copy_body(&mut self, opened: OpenedSource) -> Result<(), TransferError> {
        let OpenedSource { mut bytes, sent_by, has_length } = opened;
        self.sink.begin(sent_by).await?;
        let mut unwritten = None;
        let (mut since, mut from) = (Instant::now(), self.sink.offset());
        while self.sink.offset() < self.fill.size {
            if since.elapsed() >= PROGRESS_INTERVAL {
                if self.sink.offset() - from < MIN_PROGRESS && !self.fill.has_readers() {
                    return Err(TransferError::Failed(PullError::Unavailable {
                        why: format!("upstream {}: the blob transfer is too slow", self.fill.name.host()),
                        retry: RETRY_AFTER_MAX,
                    }));
                }
                (since, from) = (Instant::now(), self.sink.offset());
            }
            let piece = match self.next_chunk(&mut bytes, &mut unwritten).await? {
                Some(Ok(piece)) => piece,
                Some(Err(error)) => return Err(self.interrupted(error)),
                None => return Err(self.interrupted("unexpected end of data")),
            };
            if piece.len() as u64 > self.fill.size - self.sink.offset() {
                return Err(self.too_long());
            }
            self.sink.write(piece).await?;
            unwritten.get_or_insert_with(|| Instant::now() + FLUSH_DELAY);
        }
        self.sink.flush().await?;
        if !has_length && matches!(timeout(EOF_TIMEOUT, has_trailing_data(&mut bytes)).await, Ok(true)) {
            return Err(self.too_long());
        }
        Ok(())
    }

    /// Returns the next chunk. Flushes the buffer while waiting, so that readers can continue.
    async fn next_chunk(
        &mut self,
        bytes: &mut ByteStream,
        unwritten: &mut Option<Instant>,
    ) -> Result<Option<io::Result<Bytes>>, TransferError> {
        if let Some(by) = *unwritten {
            if let Ok(next) = timeout_at(by, bytes.next()).await {
                return Ok(next);
            }
            *unwritten = None;
            self.sink.flush().await?;
        }
        timeout(STALL_TIMEOUT, bytes.next())
            .await
            .map_err(|_| self.interrupted("no data received for a minute"))
    }

    fn interrupted(&self, why: impl std::fmt::Display) -> TransferError {
        let (host, digest) = (self.fill.name.host(), &self.fill.digest);
        TransferError::Interrupted(format!("upstream {host}: transfer of blob {digest} interrupted: {why}"))
    }

    fn too_long(&self) -> TransferError {
        TransferError::Failed(self.fill.invalid_data("sent too much data for blob"))
    }
}

/// Returns whether the stream has any more data.
async fn has_trailing_data(bytes: &mut ByteStream) -> bool {
    while let Some(Ok(piece)) = bytes.next().await {
        if !piece.is_empty() {
            return true;
        }
    }
    false
}
