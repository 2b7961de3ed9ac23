//! Counts the bytes of a body that were forwarded to the coordinator.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use trow_api_oci::ByteStream;

/// The number of forwarded bytes of a body, and how the body ended.
#[derive(Default)]
pub struct BodyCount {
    bytes: AtomicU64,
    complete: AtomicBool,
    error: Mutex<Option<io::Error>>,
}

impl BodyCount {
    /// Returns the number of forwarded bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    /// Returns whether the whole body was forwarded.
    pub fn is_complete(&self) -> bool {
        self.complete.load(Ordering::Acquire)
    }

    /// Takes the error that interrupted the client's body.
    pub fn take_error(&self) -> Option<io::Error> {
        self.error.lock().take()
    }
}

/// Wraps `body`, and returns it with the count of the bytes read from it.
pub fn counted(body: ByteStream) -> (ByteStream, Arc<BodyCount>) {
    let count = Arc::new(BodyCount::default());
    // A body that is known to be empty may never be polled, so its end would not be observed.
    count.complete.store(body.size_hint().1 == Some(0), Ordering::Release);
    (Box::pin(Counted { body, count: count.clone() }), count)
}

struct Counted {
    body: ByteStream,
    count: Arc<BodyCount>,
}

impl Stream for Counted {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = self.body.poll_next_unpin(cx);
        match &next {
            Poll::Ready(Some(Ok(bytes))) => {
                self.count.bytes.fetch_add(bytes.len() as u64, Ordering::AcqRel);
            }
            Poll::Ready(Some(Err(error))) => {
                let copy = io::Error::new(error.kind(), error.to_string());
                *self.count.error.lock() = Some(copy);
            }
            Poll::Ready(None) => self.count.complete.store(true, Ordering::Release),
            Poll::Pending => {}
        }
        next
    }
}
