//! The stream between a client's socket and hyper.
//!
//! It records activity, and forwards a request head only once it is complete. An invalid head is replaced with
//! a request that [`HeadRejector`] recognizes, and nothing after it is read. A lingering close lets the client
//! read the last response.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::activity::Activity;
use super::framing::{Framing, Position};
use super::rejection::HeadRejector;

/// How long the socket is drained after the last response. Closing it while the client is still sending would
/// reset the connection, and the client might lose the response.
const LINGER: Duration = Duration::from_secs(2);

/// A wrapper around a client's stream `S`.
pub(super) struct ClientStream<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> {
    // None only while this is being dropped.
    stream: Option<S>,
    framing: Framing,
    activity: Activity,
    rejector: HeadRejector,
    /// The buffered bytes of an incomplete head.
    head: Vec<u8>,
    /// Bytes to deliver before more is read, from `delivered` on.
    ready: Vec<u8>,
    delivered: usize,
    rejected: bool,
    ended: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> ClientStream<S> {
    pub(super) fn new(stream: S, head_max: usize, activity: Activity, refusals: HeadRejector) -> Self {
        ClientStream {
            stream: Some(stream),
            framing: Framing::new(head_max),
            activity,
            rejector: refusals,
            head: Vec::new(),
            ready: Vec::new(),
            delivered: 0,
            rejected: false,
            ended: false,
        }
    }

    /// Copies pending bytes into `buf`. Returns false if there are none.
    fn deliver(&mut self, buf: &mut ReadBuf<'_>) -> bool {
        let rest = &self.ready[self.delivered..];
        if rest.is_empty() {
            return false;
        }
        let now = rest.len().min(buf.remaining());
        buf.put_slice(&rest[..now]);
        self.delivered += now;
        if self.delivered == self.ready.len() {
            (self.ready, self.delivered) = (Vec::new(), 0);
        }
        true
    }

    /// Validates the bytes in `buf` after `before`, and leaves only those that may be delivered.
    fn process_read(&mut self, buf: &mut ReadBuf<'_>, before: usize) {
        let fresh = &buf.filled()[before..];
        let followed = self.framing.feed(fresh);
        self.activity.read(self.framing.position());
        let kept = self.head.len();
        let accepted = match &followed {
            Ok(()) => (kept + fresh.len()).saturating_sub(self.framing.unfinished()),
            // The invalid head started in the buffered bytes.
            Err(bad) if bad.from == 0 => 0,
            Err(bad) => kept + bad.from,
        };
        if kept == 0 {
            self.head.extend_from_slice(&fresh[accepted..]);
            buf.set_filled(before + accepted);
        } else {
            self.head.extend_from_slice(fresh);
            buf.set_filled(before);
            let rest = self.head.split_off(accepted);
            self.ready = std::mem::replace(&mut self.head, rest);
        }
        if let Err(bad) = followed {
            tracing::debug!(why = ?bad.why, "rejected invalid request headers");
            self.rejected = true;
            self.head = Vec::new();
            self.ready.extend(self.rejector.replacement(&bad));
        }
    }
}

fn not_connected() -> io::Error {
    io::Error::from(io::ErrorKind::NotConnected)
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> AsyncRead for ClientStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buf.filled().len();
        loop {
            if buf.filled().len() > before || this.deliver(buf) {
                return Poll::Ready(Ok(()));
            }
            if this.rejected {
                // The response closes the connection. Returning EOF here would truncate it.
                return Poll::Pending;
            }
            let Some(stream) = &mut this.stream else { return Poll::Ready(Err(not_connected())) };
            match Pin::new(stream).poll_read(cx, buf) {
                Poll::Ready(Ok(())) => {}
                other => return other,
            }
            if buf.filled().len() == before {
                this.ended = true;
                return Poll::Ready(Ok(()));
            }
            this.process_read(buf, before);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> AsyncWrite for ClientStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        let Some(stream) = &mut this.stream else { return Poll::Ready(Err(not_connected())) };
        let written = Pin::new(stream).poll_write(cx, buf);
        if written.is_ready() {
            this.activity.wrote();
        }
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        let Some(stream) = &mut this.stream else { return Poll::Ready(Err(not_connected())) };
        let written = Pin::new(stream).poll_write_vectored(cx, bufs);
        if written.is_ready() {
            this.activity.wrote();
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream
            .as_mut()
            .map_or(Poll::Ready(Err(not_connected())), |stream| Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream
            .as_mut()
            .map_or(Poll::Ready(Err(not_connected())), |stream| Pin::new(stream).poll_shutdown(cx))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Drop for ClientStream<S> {
    fn drop(&mut self) {
        // The client may still be sending a body that was not read.
        let sending = self.rejected || matches!(self.framing.position(), Position::Body | Position::Head);
        let Some(stream) = self.stream.take().filter(|_| sending && !self.ended) else { return };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(tokio::time::timeout(LINGER, linger(stream)));
        }
    }
}

async fn linger<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    if stream.shutdown().await.is_err() {
        return;
    }
    let mut sink = vec![0; 16 << 10];
    while stream.read(&mut sink).await.is_ok_and(|read| read > 0) {}
}
