//! Serves a range that is far ahead of a blob's fill from the upstream, as lazy pulls need for a layer's index.
//!
//! The fill remains the only download of the whole blob. The ranges of all readers together may add a fixed share of
//! its size. Beyond that, or if such a request fails, a reader waits for the fill. The data is not verified.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use trow_api_oci::ByteStream;
use trow_api_oci::http::task;

use super::fill::UpstreamFill;
use super::upstream::Upstream;
use crate::cache::local_blobs::BlobRequest;

/// How long a range waits for a fill's first bytes. The fill may be queued behind those of other layers.
pub const START_WAIT: Duration = Duration::from_secs(1);
/// A range always waits for this many earlier bytes.
const NEAR: u64 = 1 << 20;
/// How long a range that is large for its distance waits for the fill to come near. Its client wants most of the blob.
const CATCH_UP_WAIT: Duration = Duration::from_secs(2);
/// The size of one request, because containerd requests all the rest and disconnects after a chunk.
const PIECE: u64 = 4 << 20;
/// The share of a blob's size that may be downloaded in addition to the fill, in percent.
const SHARE: u64 = 50;
/// The part of it that large ranges may use. The rest is for footers and other small reads.
const LARGE_SHARE: u64 = 40;
/// The size of the largest range that is small.
const SMALL: u64 = 64 << 10;
/// The maximum number of requests for one fill, which count against the upstream's rate limit.
const REQUESTS_MAX: u32 = 64;
/// The maximum number of concurrent small requests to a registry, and of large ones. Fills need its other connections.
const CONCURRENCY: usize = 3;
/// The time limit for a piece to start, including its wait for a permit.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request is kept open for a client that does not read.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The limits for requests ahead of one fill.
pub struct Budget {
    /// The number of requests so far, and their bytes.
    used: Mutex<(u32, u64)>,
    /// The permits for small and for large ranges, which all fills from a registry share.
    permits: [Arc<Semaphore>; 2],
}

impl Budget {
    /// Creates a budget. It shares the permits of `sibling`, the budget of another fill from the same registry.
    pub fn new(sibling: Option<&Budget>) -> Budget {
        let new = || [(); 2].map(|()| Arc::new(Semaphore::new(CONCURRENCY)));
        Budget { used: Mutex::default(), permits: sibling.map_or_else(new, |other| other.permits.clone()) }
    }

    /// Returns whether a client has been served without the fill, and will want other ranges.
    pub fn is_used(&self) -> bool {
        self.used.lock().0 > 0
    }

    /// Returns how many of the `wanted` bytes may be requested from a blob of `size` bytes, and counts them.
    fn take(&self, wanted: u64, size: u64) -> Option<u64> {
        let (mut used, share) = (self.used.lock(), if wanted <= SMALL { SHARE } else { LARGE_SHARE });
        let granted = wanted.min((size / 100 * share).saturating_sub(used.1));
        (granted > 0 && used.0 < REQUESTS_MAX).then(|| {
            *used = (used.0 + 1, used.1 + granted);
            granted
        })
    }
}

/// A reader that is ahead of a fill.
struct Ahead {
    fill: Arc<UpstreamFill>,
    upstream: Upstream,
    /// Its range is what remains.
    request: BlobRequest,
}

/// Opens a range if it is far ahead of the fill. `follow` streams whatever must come from the fill after all.
pub async fn open(
    fill: &Arc<UpstreamFill>,
    upstream: &Upstream,
    request: &BlobRequest,
    follow: impl FnOnce(Range<u64>) -> ByteStream + Send + 'static,
) -> Option<ByteStream> {
    let Range { start, end } = request.range;
    if start.saturating_sub(fill.data.readable()) <= (end - start).saturating_mul(8) {
        let _ = timeout(CATCH_UP_WAIT, fill.data.until_readable(start.saturating_sub(NEAR))).await;
    }
    let ahead = Ahead { fill: fill.clone(), upstream: upstream.clone(), request: request.clone() };
    let first = ahead.open_piece().await?;
    let pieces = stream::unfold(Some((ahead, first, follow)), |state| async move {
        let (mut ahead, mut piece, follow) = state?;
        loop {
            let next = match piece.next().await {
                Some(Ok(bytes)) => {
                    ahead.request.range.start += bytes.len() as u64;
                    return Some((stream::iter([Ok(bytes)]).boxed(), Some((ahead, piece, follow))));
                }
                _ if ahead.request.range.is_empty() => return None,
                Some(Err(_)) => None,
                None => ahead.open_piece().await,
            };
            let Some(next) = next else { return Some((follow(ahead.request.range), None)) };
            piece = next;
        }
    });
    Some(Box::pin(pieces.flatten()))
}

impl Ahead {
    /// Requests the next piece, unless the reader should wait for the fill.
    async fn open_piece(&self) -> Option<ByteStream> {
        let (UpstreamFill { data, ahead: budget, .. }, Range { start, end }) =
            (&*self.fill, &self.request.range);
        let (readable, near) = (data.readable(), start.saturating_sub(NEAR));
        // A fill from another node is fast, and needs no upstream.
        if readable >= near || data.has_ended() || (readable > 0 && !self.fill.is_source()) {
            return None;
        }
        let wanted = PIECE.min(end - start);
        let piece =
            BlobRequest { range: *start..start + budget.take(wanted, data.size)?, ..self.request.clone() };
        let open = async {
            let permit = budget.permits[usize::from(wanted > SMALL)].clone().acquire_owned().await.ok()?;
            let body = self.upstream.open_range(&piece).await.ok()?;
            if body.is_none() {
                budget.used.lock().0 = REQUESTS_MAX;
            }
            Some(detach(body?, permit))
        };
        tokio::select! {
            opened = timeout(OPEN_TIMEOUT, open) => opened.ok()?,
            () = data.until_readable(*start) => None,
        }
    }
}

/// Reads `body` in a task, so that a client that stops reading releases the connection. The stream then ends early.
fn detach(mut body: ByteStream, permit: OwnedSemaphorePermit) -> ByteStream {
    let (sender, receiver) = mpsc::channel(1);
    task::spawn(async move {
        let _permit = permit;
        while let Some(chunk) = body.next().await
            && sender.send_timeout(chunk, CLIENT_TIMEOUT).await.is_ok()
        {}
    });
    Box::pin(ReceiverStream::new(receiver))
}
