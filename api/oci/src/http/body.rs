//! A request body that is safe to drop at any time.
//!
//! A response sent before the body has been read must still reach the client. Closing a connection with unread
//! data makes the kernel reset it, which loses the response. The rest of a dropped body is therefore drained,
//! up to a limit.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use http::HeaderMap;
use http::header::{self, EXPECT};
use trow_api_spec::Error;

use crate::http::memory_budget::{MemoryBudget, Reservation};
use crate::http::metrics::HttpMetrics;

/// How long a dropped body is drained: long enough for the client to notice the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes to drain.
const DRAIN_BYTES: usize = 64 << 20;

/// A stream of bytes. An error ends the stream and means that the data is incomplete.
pub type ByteStream = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// The body of a request.
pub struct RequestBody {
    inner: Option<BodyDataStream>,
    /// Whether the client is waiting for `100 Continue`, which is sent on the first read. No data is in flight
    /// until then.
    awaits_continue: bool,
    /// `Content-Length`, if the client sent one.
    pub(crate) length: Option<u64>,
}

impl RequestBody {
    /// Wraps the body of a request with these `headers`.
    pub fn new(headers: &HeaderMap, body: Body) -> Self {
        let awaits_continue =
            headers.get(EXPECT).is_some_and(|v| v.as_bytes().eq_ignore_ascii_case(b"100-continue"));
        let length = headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse().ok());
        let inner = (!http_body::Body::is_end_stream(&body)).then(|| body.into_data_stream());
        RequestBody { inner, awaits_continue, length }
    }

    /// Returns whether the request has a body.
    pub(crate) fn is_some(&self) -> bool {
        self.inner.is_some()
    }

    /// Converts the body into a stream that counts received bytes in `metrics`.
    pub(crate) fn counted(self, metrics: HttpMetrics) -> ByteStream {
        Box::pin(self.inspect(move |chunk| {
            if let Ok(bytes) = chunk {
                metrics.received(bytes.len());
            }
        }))
    }

    /// Reads the whole body, and returns it with its memory reservation. Fails if it exceeds `max` bytes.
    pub async fn read_all(
        mut self,
        max: usize,
        memory: &MemoryBudget,
    ) -> Result<(Bytes, Reservation), Error> {
        if self.length.is_some_and(|length| length > max as u64) {
            return Err(memory.too_large(max));
        }
        let mut reservation = Reservation::empty();
        let mut whole = BytesMut::new();
        while let Some(chunk) = self.next().await {
            let chunk = chunk.map_err(|cause| Error::interrupted_body(&cause))?;
            if whole.len() + chunk.len() > max {
                return Err(memory.too_large(max));
            }
            memory.grow(&mut reservation, chunk.len()).await?;
            whole.extend_from_slice(&chunk);
        }
        Ok((whole.freeze(), reservation))
    }
}

impl Stream for RequestBody {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.awaits_continue = false;
        let Some(inner) = self.inner.as_mut() else {
            return Poll::Ready(None);
        };
        let next = std::task::ready!(inner.poll_next_unpin(context));
        if !matches!(next, Some(Ok(_))) {
            self.inner = None;
        }
        Poll::Ready(next.map(|chunk| chunk.map_err(io::Error::other)))
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let Some(inner) = self.inner.take() else { return };
        if self.awaits_continue {
            return;
        }
        // Outside of a runtime there is no connection either.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(tokio::time::timeout(DRAIN_TIMEOUT, drain(inner)));
        }
    }
}

/// Wraps the body of a peer request so that it is drained on drop, like a client's. A peer that is rejected
/// while sending must receive the response rather than a connection reset.
pub fn drain_on_drop(body: Body) -> ByteStream {
    Box::pin(RequestBody::new(&HeaderMap::new(), body))
}

async fn drain(mut body: BodyDataStream) {
    let mut left = DRAIN_BYTES;
    while let Some(Ok(chunk)) = body.next().await {
        let Some(rest) = left.checked_sub(chunk.len()) else { return };
        left = rest;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trow_api_spec::Problem;

    use super::*;

    fn body(bytes: usize) -> RequestBody {
        RequestBody::new(&HeaderMap::new(), Body::from(vec![0; bytes]))
    }

    #[tokio::test]
    async fn unwanted_bodies_are_read_for_a_bounded_while() {
        let read = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let (count, (ended, end)) = (Arc::clone(&read), tokio::sync::oneshot::channel::<()>());
        let endless = futures::stream::repeat_with(move || {
            let _lives_as_long = &ended;
            count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            io::Result::Ok(Bytes::from_static(&[0; 1 << 20]))
        });
        drop(RequestBody::new(&HeaderMap::new(), Body::from_stream(endless)));
        let given_up = tokio::time::timeout(Duration::from_secs(20), end).await;
        assert!(given_up.is_ok(), "an endless body is still being read");
        assert_eq!(read.load(std::sync::atomic::Ordering::Relaxed), 65);
    }

    #[tokio::test]
    async fn bodies_wait_for_room_and_give_it_back() {
        let wait = Duration::from_millis(50);
        let memory = MemoryBudget::new("manifest", Problem::ManifestTooLarge, 100, wait);
        let (bytes, first) = body(60).read_all(80, &memory).await.unwrap();
        assert_eq!(bytes.len(), 60);
        let refused = body(60).read_all(80, &memory).await.map(|_| ()).map_err(|error| error.problem());
        assert_eq!(refused, Err(Problem::Unavailable));
        drop(first);
        assert!(body(60).read_all(80, &memory).await.is_ok());
        let large = body(81).read_all(80, &memory).await.map(|_| ()).map_err(|error| error.problem());
        assert_eq!(large, Err(Problem::ManifestTooLarge));
        assert!(body(80).read_all(80, &memory).await.is_ok(), "room of refused bodies was not given back");
        let reserved = memory.reserve(100).await.unwrap();
        let refused = memory.reserve(1).await.map(|_| ()).map_err(|error| error.problem());
        assert_eq!(refused, Err(Problem::Unavailable));
        drop(reserved);
        let never = memory.reserve(101).await.map(|_| ()).map_err(|error| error.problem());
        assert_eq!(never, Err(Problem::ManifestTooLarge));
    }
}
