//! Copies a stream to a fill's sink. If the stream pauses, buffered data reaches readers within [`FLUSH_DELAY`].

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::time::{Instant, timeout, timeout_at};
use trow_api_oci::ByteStream;

use super::sink::{Sink, SinkError};

/// The idle time after which a transfer is aborted.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of bytes that count as progress.
pub const MIN_PROGRESS: u64 = 64 << 10;
/// A fill without readers is aborted unless it receives [`MIN_PROGRESS`] bytes in this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// How long received bytes may stay in the buffer.
const FLUSH_DELAY: Duration = Duration::from_millis(20);

/// The reason why a transfer stopped before the end of the blob.
#[derive(Debug)]
pub enum TransferError {
    /// The stream failed, stalled or ended early. The transfer can be resumed from [`Sink::offset`].
    Interrupted(io::Error),
    /// The stream is longer than the blob.
    TooLong,
    /// The stream is very slow, and the fill has no readers.
    TooSlow,
    /// The data cannot be written.
    Sink(SinkError),
}

impl From<SinkError> for TransferError {
    fn from(error: SinkError) -> TransferError {
        TransferError::Sink(error)
    }
}

impl Sink<'_> {
    /// Writes `body`, which starts at [`Sink::offset`], until the blob is complete.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn copy_from(&mut self, body: &mut ByteStream) -> Result<(), TransferError> {
        let mut flush_at = None;
        let (mut since, mut from) = (Instant::now(), self.offset());
        while self.offset() < self.fill.size {
            if since.elapsed() >= PROGRESS_INTERVAL {
                if self.offset() - from < MIN_PROGRESS && !self.fill.has_readers() {
                    return Err(TransferError::TooSlow);
                }
                (since, from) = (Instant::now(), self.offset());
            }
            let piece = self.next_piece(body, &mut flush_at).await?;
            let piece = piece.unwrap_or_else(|| Err(io::Error::other("unexpected end of data")));
            let piece = piece.map_err(TransferError::Interrupted)?;
            if piece.len() as u64 > self.fill.size - self.offset() {
                return Err(TransferError::TooLong);
            }
            self.write(piece).await?;
            flush_at.get_or_insert_with(|| Instant::now() + FLUSH_DELAY);
        }
        Ok(self.flush().await?)
    }

    /// Returns the next piece. Flushes the buffer while waiting, so that readers can continue.
    async fn next_piece(
        &mut self,
        body: &mut ByteStream,
        flush_at: &mut Option<Instant>,
    ) -> Result<Option<io::Result<Bytes>>, SinkError> {
        if let Some(deadline) = *flush_at {
            if let Ok(next) = timeout_at(deadline, body.next()).await {
                return Ok(next);
            }
            *flush_at = None;
            self.flush().await?;
        }
        let stalled = |_| Some(Err(io::Error::other("no data received for a minute")));
        Ok(timeout(STALL_TIMEOUT, body.next()).await.unwrap_or_else(stalled))
    }
}
