//! Streams a range of a running fill.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::time::sleep;
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;

use super::ReadCache;
use crate::fill::{FillReadError, Reader};

/// How long a range waits for the fill to reach it. The client has no response headers until then.
const REACH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reader waits for a stalled fill. This allows the fill to detect a stalled source and replace it.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

enum Reading {
    Fill(ReadCache, Reader),
    Copy(ByteStream),
}

/// Returns the rest of the reader's range. See [`CachedRead::body`](super::CachedRead::body) for its errors.
pub(super) fn stream(cache: ReadCache, reader: Reader) -> ByteStream {
    Box::pin(stream::try_unfold(Reading::Fill(cache, reader), |reading| async move {
        let mut body = match reading {
            Reading::Copy(body) => body,
            Reading::Fill(cache, mut reader) => match open_copy(&cache, &reader).await {
                Some(body) => body,
                None => {
                    let next = next(&cache, &mut reader).await?;
                    return Ok(next.map(|bytes| (bytes, Reading::Fill(cache, reader))));
                }
            },
        };
        Ok(body.next().await.transpose()?.map(|bytes| (bytes, Reading::Copy(body))))
    }))
}

/// Opens the rest in the complete copy once the fill has succeeded, so that its chunks are verified.
async fn open_copy(cache: &ReadCache, reader: &Reader) -> Option<ByteStream> {
    let fill = reader.fill();
    if fill.readable() < fill.size || reader.remaining().is_empty() {
        return None;
    }
    cache.inner.store.open_copy(&fill.digest, fill.size, reader.remaining()).await
}

async fn next(cache: &ReadCache, reader: &mut Reader) -> io::Result<Option<Bytes>> {
    let limit = if reader.offset() > reader.fill().readable() { REACH_TIMEOUT } else { STALL_TIMEOUT };
    let next = tokio::select! {
        biased;
        next = reader.next() => next,
        () = sleep(limit) => return Err(io::Error::other("timed out waiting for the read cache")),
        () = cache.inner.peers.disks().until_slow(cache.inner.me) => return Err(io::Error::other("the disk is slow")),
    };
    next.map_err(|error| match error {
        FillReadError::Failed(error @ PullError::Bad(_)) => io::Error::new(io::ErrorKind::InvalidData, error),
        _ => io::Error::other("the read cache dropped the blob"),
    })
}
