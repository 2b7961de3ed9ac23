//! Upstream blob endpoints (end-2): GET with range support, and HEAD.
//!
//! Data is streamed as it arrives, before the digest is verified. If a blob turns out to be corrupt, too short
//! or too long, the connection is aborted so that the client cannot mistake it for a complete blob.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, stream};
use http::StatusCode;
use trow_api_spec::{Error, Problem, UpstreamName};
use trow_raft_types::Digest;

use super::request::UpstreamRequest;
use crate::http::body::ByteStream;
use crate::http::etag;
use crate::http::range::ByteRanges;
use crate::registry::blob::multipart::{Multipart, OpeningPart};
use crate::registry::blob::reply;
use crate::upstreams::{PullError, PulledBlob, Upstreams};

/// How long a response waits for the first bytes, so that an early error can still be reported in the status
/// code. After this timeout the headers are sent anyway, because clients give up on a mirror that sends no
/// headers for 30 s.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles HEAD for an upstream blob.
pub(super) async fn head(request: &UpstreamRequest<'_>, digest: &Digest) -> Result<Response, Error> {
    let size = size_of(request, digest).await?;
    if etag::is_not_modified(request.headers, digest) {
        return Ok(etag::not_modified(digest));
    }
    Ok(reply::reply(StatusCode::OK, digest, size, Body::empty()))
}

/// Handles GET for a whole upstream blob, a single range or multiple ranges.
pub(super) async fn get(request: &UpstreamRequest<'_>, digest: &Digest) -> Result<Response, Error> {
    if etag::is_not_modified(request.headers, digest) {
        // Check that the blob exists, but do not fetch it, because the client already has it.
        size_of(request, digest).await?;
        return Ok(etag::not_modified(digest));
    }
    let range = reply::requested_range(request.headers, digest);
    let first = |size| ByteRanges::parse(range, size).first(size);
    let content = request.upstreams.blob(request.name, digest, &first).await;
    let refused = |error| request.error(error, Problem::BlobUnknown, &digest.to_string());
    let PulledBlob { size, range: part, body } = content.map_err(refused)?;
    let length = part.end.saturating_sub(part.start);
    let body = if length == 0 { body } else { wait_for_first_bytes(body).await.map_err(refused)? };
    request.upstreams.record_served(request.name, length, None);
    let body: ByteStream = Box::pin(enforce_length(body, length));
    let ranges = ByteRanges::parse(range, size);
    if let ByteRanges::Several(ranges) = ranges {
        let open = range_opener(request.upstreams, request.name, *digest, size);
        return Ok(Multipart { digest: *digest, size, ranges }.into_response(body, open, request.metrics));
    }
    let body = reply::body(body, request.metrics.clone(), *digest);
    Ok(reply::full_or_partial(size, part, matches!(ranges, ByteRanges::One(_)), digest, body))
}

/// Returns a function that opens subsequent ranges of a blob. If the blob is still being fetched, each range is
/// served as soon as it has arrived.
fn range_opener(
    upstreams: &Arc<dyn Upstreams>,
    name: &UpstreamName,
    digest: Digest,
    size: u64,
) -> impl Fn(Range<u64>) -> OpeningPart + Send + use<> {
    let (upstreams, name) = (Arc::clone(upstreams), name.clone());
    move |part| {
        let (upstreams, name) = (Arc::clone(&upstreams), name.clone());
        let length = part.end - part.start;
        async move {
            let part = move |is| (is == size).then(|| part.clone());
            let content = upstreams.blob(&name, &digest, &part).await.map_err(io::Error::other)?;
            upstreams.record_served(&name, length, None);
            Ok(Box::pin(enforce_length(content.body, length)) as ByteStream)
        }
        .boxed()
    }
}

async fn size_of(request: &UpstreamRequest<'_>, digest: &Digest) -> Result<u64, Error> {
    let size = request.upstreams.blob_size(request.name, digest).await;
    size.map_err(|error| request.error(error, Problem::BlobUnknown, &digest.to_string()))
}

/// Waits up to [`FIRST_BYTES_TIMEOUT`] for the first chunk, and returns the complete stream.
async fn wait_for_first_bytes(mut body: ByteStream) -> Result<ByteStream, PullError> {
    let Ok(first) = tokio::time::timeout(FIRST_BYTES_TIMEOUT, body.next()).await else { return Ok(body) };
    match first {
        Some(Ok(first)) => Ok(Box::pin(stream::iter([Ok(first)]).chain(body))),
        Some(Err(cause)) => {
            tracing::warn!(%cause, "upstream blob transfer ended before the first byte");
            Err(match cause.kind() {
                io::ErrorKind::InvalidData => {
                    PullError::Bad("the upstream content does not match the digest".to_owned())
                }
                _ => PullError::Unavailable {
                    why: "the upstream sent no data; try again".to_owned(),
                    retry: Duration::from_secs(1),
                },
            })
        }
        None => Err(PullError::Bad("the upstream ended the blob before its first byte".to_owned())),
    }
}

/// Wraps `body` so that it ends with an error unless it has exactly `length` bytes.
fn enforce_length(body: ByteStream, length: u64) -> impl Stream<Item = io::Result<Bytes>> {
    stream::unfold(Some((body, length)), |state| async move {
        let (mut body, left) = state?;
        let wrong = |why| Some((Err(io::Error::new(io::ErrorKind::InvalidData, why)), None));
        match body.next().await {
            Some(Ok(bytes)) => match left.checked_sub(bytes.len() as u64) {
                Some(left) => Some((Ok(bytes), Some((body, left)))),
                None => wrong("received more bytes than the blob's size"),
            },
            Some(Err(cause)) => Some((Err(cause), None)),
            None if left > 0 => wrong("received fewer bytes than the blob's size"),
            None => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(chunks: Vec<io::Result<Bytes>>, length: u64) -> (usize, bool) {
        let body: ByteStream = Box::pin(stream::iter(chunks));
        let items: Vec<_> = enforce_length(body, length).collect().await;
        let failed = items.iter().any(|item| item.is_err());
        assert!(items.iter().rev().skip(1).all(|item| item.is_ok()), "an error is the last item");
        (items.iter().flatten().map(Bytes::len).sum(), failed)
    }

    #[tokio::test]
    async fn a_body_of_another_length_never_ends_cleanly() {
        let bytes = |length: usize| Ok(Bytes::from(vec![0; length]));
        assert_eq!(read(vec![bytes(3), bytes(4)], 7).await, (7, false));
        assert_eq!(read(vec![], 0).await, (0, false));
        assert_eq!(read(vec![bytes(3), bytes(3)], 7).await, (6, true));
        assert_eq!(read(vec![bytes(3), bytes(5)], 7).await, (3, true));
        assert_eq!(read(vec![], 1).await, (0, true));
        let broken = Err(io::Error::other("broken"));
        assert_eq!(read(vec![bytes(3), broken, bytes(4)], 7).await, (3, true));
    }
}
