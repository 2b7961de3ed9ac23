//! Body wrappers: a timeout for requests and in-flight tracking and backpressure for responses.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

use super::activity::RequestGuard;

/// The frame size, in bytes, from which a response waits until the frame is written.
const LARGE_FRAME: usize = 32 << 10;

/// A request body that fails if no data arrives for `stall`. The timer runs only while the body is polled.
pub(super) struct TimedBody {
    body: Incoming,
    stall: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl TimedBody {
    pub(super) fn new(body: Incoming, stall: Duration) -> Self {
        TimedBody { body, stall, timer: None }
    }
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)));
        }
        let stall = self.stall;
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(stall)));
        match timer.as_mut().poll(cx) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(()) => Poll::Ready(Some(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out reading the request body",
            )))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A response body that keeps its request in flight until the last byte is handed over.
///
/// It yields no frame while a large one is unwritten. hyper would buffer several, which multiplies the memory of
/// a slow download. The socket's buffer keeps the connection busy in the meantime.
pub(super) struct GuardedBody {
    body: axum::body::Body,
    /// Closed when the last large frame is dropped.
    unwritten: Option<oneshot::Receiver<()>>,
    _request: RequestGuard,
}

impl GuardedBody {
    pub(super) fn new(body: axum::body::Body, mut request: RequestGuard) -> Self {
        request.start_response();
        GuardedBody { body, unwritten: None, _request: request }
    }

    fn track(&mut self, data: Bytes) -> Bytes {
        if data.len() < LARGE_FRAME {
            return data;
        }
        let (sender, receiver) = oneshot::channel();
        self.unwritten = Some(receiver);
        Bytes::from_owner(TrackedFrame { data, _unwritten: sender })
    }
}

struct TrackedFrame {
    data: Bytes,
    _unwritten: oneshot::Sender<()>,
}

impl AsRef<[u8]> for TrackedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Body for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(unwritten) = &mut self.unwritten {
            let _ = ready!(Pin::new(unwritten).poll(cx));
            self.unwritten = None;
        }
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| frame.map_data(|data| self.track(data)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
