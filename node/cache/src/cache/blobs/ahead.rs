//! Serves a range that is far ahead of a blob's fill from the upstream, as lazy pulls need for a layer's index.
//!
//! The fill remains the only download of the whole blob. The ranges of all readers together may add a fixed share of
//! its size. Beyond that, or if such a request fails, a reader waits for the fill. The data is not verified.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use trow_api_oci::ByteStream;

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

/// What has been requested ahead of one fill.
#[derive(Default)]
pub struct Budget {
    used: AtomicU64,
    ignores_ranges: AtomicBool,
}

impl Budget {
    /// Returns whether a client has been served without the fill, and will want other ranges.
    pub fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed) > 0
    }

    /// Takes up to `wanted` bytes for a blob of `size` bytes, and returns their number.
    fn take(&self, wanted: u64, size: u64) -> u64 {
        let share = match wanted {
            _ if self.ignores_ranges.load(Ordering::Relaxed) => 0,
            ..=SMALL => SHARE,
            _ => LARGE_SHARE,
        };
        let granted = |used: u64| wanted.min((size / 100 * share).saturating_sub(used));
        let add = |used: u64| Some(used.saturating_add(granted(used)));
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).map_or(0, granted)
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
        let length = Some(budget.take(PIECE.min(end - start), data.size)).filter(|length| *length > 0)?;
        let piece = BlobRequest { range: *start..start + length, ..self.request.clone() };
        tokio::select! {
            opened = self.upstream.open_range(&piece) => {
                budget.ignores_ranges.fetch_or(matches!(opened, Ok(None)), Ordering::Relaxed);
                opened.ok()?
            }
            () = data.until_readable(*start) => None,
        }
    }
}
