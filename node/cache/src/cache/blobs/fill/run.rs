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
pub use super::sink::Ended;
use super::sink::{Sink, SinkError};
use super::sources::{Opened, SentBy, Sources};
use crate::cache::blobs::upstream::{NoBytes, STALL};
use crate::cache::local_blobs::LocalBlobs;

/// How long received bytes may stay in the buffer.
const FLUSH: Duration = Duration::from_millis(20);
/// The maximum number of consecutive attempts that yield fewer than [`MIN_PROGRESS`] bytes.
const TRIES: u32 = 5;
const PROGRESS: u64 = 64 << 10;
/// A fill without readers releases its slot unless it receives [`MIN_PROGRESS`] bytes in this interval.
const TRICKLE: Duration = Duration::from_secs(60);
/// The delay before the first retry, which doubles with each further one.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest `Retry-After` that a fill waits for, since its readers wait too.
const RETRY: Duration = Duration::from_secs(5);
/// How long to wait for the end of a body that had no `Content-Length`.
const END: Duration = Duration::from_millis(200);

/// Fetches the blob for all readers, and stores it in `local`.
pub async fn run(fill: &Fill, sources: &Sources, local: &LocalBlobs) -> Ended {
    // Notify readers that the fill has ended, even if this task is dropped.
    let _guard = Guard(fill);
    let nodes = sources.nodes_with(fill).await;
    let mut transfer = Transfer { fill, sources, nodes, sink: Sink::new(fill, local) };
    match transfer.all().await {
        Ok(()) => transfer.sink.finish().await,
        Err(error) => {
            fill.failed(error);
            Ended::Failed
        }
    }
}

struct Guard<'a>(&'a Fill);

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0.failed(PullError::Failed);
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
enum Left {
    /// The transfer was interrupted, and can be resumed from this or another source.
    Broke(String),
    /// There is no disk space to extend the file.
    Full,
    /// The fill has failed permanently.
    Failed(PullError),
}

impl From<SinkError> for Left {
    fn from(error: SinkError) -> Left {
        match error {
            SinkError::Full => Left::Full,
            SinkError::Failed(error) => Left::Failed(error),
        }
    }
}

impl Transfer<'_> {
    /// Copies the whole blob, opening another source whenever a transfer is interrupted.
    async fn all(&mut self) -> Result<(), PullError> {
        let (mut tries, mut progress) = (0, 0);
        loop {
            let opened = self.sources.open(&mut self.nodes, self.fill, self.sink.at()).await;
            let broke = match opened {
                Ok(opened) => {
                    let is_node = matches!(opened.sent_by, SentBy::Node { .. });
                    match self.body(opened).await {
                        Ok(()) => return Ok(()),
                        Err(Left::Failed(error)) => return Err(error),
                        // A failed node is never retried, so this loop terminates.
                        Err(Left::Broke(why)) if is_node => {
                            tracing::debug!(digest = %self.fill.digest, at = self.sink.at(), why, "blob transfer from peer interrupted");
                            continue;
                        }
                        Err(Left::Full) => {
                            self.sink.go_on_in_window().await?;
                            continue;
                        }
                        Err(Left::Broke(why)) => PullError::Unavailable { why, retry: RETRY },
                    }
                }
                Err(NoBytes::Never(error)) => return Err(error),
                Err(NoBytes::NotNow(error)) if self.sink.at() == 0 => return Err(error),
                Err(NoBytes::NotNow(error)) => error,
            };
            let at = self.sink.at();
            if at >= progress + PROGRESS {
                (tries, progress) = (0, at);
            }
            tries += 1;
            tracing::debug!(digest = %self.fill.digest, name = %self.fill.name, at, tries, why = %broke, "blob transfer from upstream interrupted");
            if tries > TRIES || !self.fill.is_wanted() && tries > 1 {
                return Err(broke);
            }
            let pause = match &broke {
                PullError::Unavailable { retry, .. } if *retry < RETRY => *retry,
                _ => Duration::ZERO,
            };
            sleep(pause.max(PAUSE * (1 << (tries - 1)))).await;
        }
    }

    /// Copies one response body to the sink.
    async fn body(&mut self, opened: Opened) -> Result<(), Left> {
        let Opened { mut bytes, sent_by, has_length } = opened;
        self.sink.begin(sent_by).await?;
        let mut unwritten = None;
        let (mut since, mut from) = (Instant::now(), self.sink.at());
        while self.sink.at() < self.fill.size {
            if since.elapsed() >= TRICKLE {
                if self.sink.at() - from < PROGRESS && !self.fill.is_wanted() {
                    return Err(Left::Failed(PullError::Unavailable {
                        why: format!("upstream {}: the blob transfer is too slow", self.fill.name.host()),
                        retry: RETRY,
                    }));
                }
                (since, from) = (Instant::now(), self.sink.at());
            }
            let piece = match self.piece(&mut bytes, &mut unwritten).await? {
                Some(Ok(piece)) => piece,
                Some(Err(error)) => return Err(self.broke(error)),
                None => return Err(self.broke("unexpected end of data")),
            };
            if piece.len() as u64 > self.fill.size - self.sink.at() {
                return Err(self.too_much());
            }
            self.sink.write(piece).await?;
            unwritten.get_or_insert_with(|| Instant::now() + FLUSH);
        }
        self.sink.flush().await?;
        if !has_length && matches!(timeout(END, any_left(&mut bytes)).await, Ok(true)) {
            return Err(self.too_much());
        }
        Ok(())
    }

    /// Returns the next chunk. Flushes the buffer while waiting, so that readers can continue.
    async fn piece(
        &mut self,
        bytes: &mut ByteStream,
        unwritten: &mut Option<Instant>,
    ) -> Result<Option<io::Result<Bytes>>, Left> {
        if let Some(by) = *unwritten {
            if let Ok(next) = timeout_at(by, bytes.next()).await {
                return Ok(next);
            }
            *unwritten = None;
            self.sink.flush().await?;
        }
        timeout(STALL, bytes.next()).await.map_err(|_| self.broke("no data received for a minute"))
    }

    fn broke(&self, why: impl std::fmt::Display) -> Left {
        let (host, digest) = (self.fill.name.host(), &self.fill.digest);
        Left::Broke(format!("upstream {host}: transfer of blob {digest} interrupted: {why}"))
    }

    fn too_much(&self) -> Left {
        Left::Failed(self.fill.bad("sent too much data for blob"))
    }
}

/// Returns whether the stream has any more data.
async fn any_left(bytes: &mut ByteStream) -> bool {
    while let Some(Ok(piece)) = bytes.next().await {
        if !piece.is_empty() {
            return true;
        }
    }
    false
}
