//! A TLS stream that counts its bytes, with the traits that hyper needs.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;

use super::traffic::{Direction, Meter};

/// The socket under TLS.
pub(super) type Socket = BufReader<TcpStream>;

/// Prepares a connection for TLS. Without a buffer, TLS would read a large blob in 4 KiB system calls.
pub(super) fn socket(tcp: TcpStream) -> Socket {
    let _ = tcp.set_nodelay(true);
    BufReader::with_capacity(128 << 10, tcp)
}

/// Either end of a connection between peers.
pub(super) trait PeerIo: AsyncBufRead + AsyncWrite + Unpin {}

impl<S: AsyncBufRead + AsyncWrite + Unpin> PeerIo for S {}

/// Counts the bytes of `S`.
pub(super) struct CountedStream<S> {
    stream: S,
    meter: Meter,
}

impl<S> CountedStream<S> {
    pub(super) fn new(stream: S, meter: Meter) -> Self {
        CountedStream { stream, meter }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let result = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.meter.add(Direction::In, buf.filled().len() - before);
        result
    }
}

impl<S: AsyncBufRead + Unpin> AsyncBufRead for CountedStream<S> {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        Pin::new(&mut self.get_mut().stream).poll_fill_buf(cx)
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        self.meter.add(Direction::In, bytes);
        Pin::new(&mut self.stream).consume(bytes);
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, buf);
        if let Poll::Ready(Ok(written)) = &result {
            self.meter.add(Direction::Out, *written);
        }
        result
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        if let Poll::Ready(Ok(written)) = &result {
            self.meter.add(Direction::Out, *written);
        }
        result
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S> Connection for CountedStream<S> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
