//! The body of an outgoing request, which can be sent again after a challenge, a redirect or a rate limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::watch;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use trow_api_oci::ByteStream;

/// How long a registry may take to store a blob that it has received. It may have to copy it within an object store.
const STORE_TIMEOUT: Duration = Duration::from_secs(600);

/// Opens a blob from its start. Its chunks must be small, or a slow upload looks idle.
pub type OpenBlob = Arc<dyn Fn() -> ByteStream + Send + Sync>;

#[derive(Clone)]
pub(super) enum RequestBody {
    Bytes(Bytes),
    Blob { open: OpenBlob, size: u64 },
}

/// Shows that a blob is still being sent. Its value is whether all of it has been.
pub(super) struct Activity(watch::Sender<bool>);

impl RequestBody {
    pub(super) fn len(&self) -> u64 {
        match self {
            RequestBody::Bytes(bytes) => bytes.len() as u64,
            RequestBody::Blob { size, .. } => *size,
        }
    }

    pub(super) fn open(&self, activity: &Activity) -> reqwest::Body {
        match self {
            RequestBody::Bytes(bytes) => bytes.clone().into(),
            RequestBody::Blob { open, size } => {
                let (activity, mut left) = (activity.0.clone(), *size);
                reqwest::Body::wrap_stream(open().inspect(move |chunk| {
                    left = left.saturating_sub(chunk.as_ref().map_or(0, |chunk| chunk.len() as u64));
                    activity.send_replace(left == 0);
                }))
            }
        }
    }
}

impl Default for Activity {
    fn default() -> Activity {
        Activity(watch::Sender::new(false))
    }
}

impl Activity {
    /// Like [`timeout`], but the time starts over whenever a part of a blob is sent.
    pub(super) async fn timeout<F: Future>(&self, limit: Duration, request: F) -> Result<F::Output, Elapsed> {
        let (mut request, mut activity) = (std::pin::pin!(request), self.0.subscribe());
        loop {
            let limit = if *activity.borrow_and_update() { limit.max(STORE_TIMEOUT) } else { limit };
            tokio::select! {
                biased;
                Ok(()) = activity.changed() => {}
                response = timeout(limit, &mut request) => return response,
            }
        }
    }
}
