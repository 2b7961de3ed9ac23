//! Serves several ranges of a blob in one `multipart/byteranges` response (RFC 9110, section 14.6).
//!
//! Parts are sent in request order and are never merged, because clients count them. Each part is read and
//! verified like a single range, and is never fully buffered. The response ends if a part fails.

use std::io;
use std::ops::Range;

use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use tracing::{Instrument, Span};
use trow_raft_types::Digest;

use super::reply;
use crate::http::body::ByteStream;
use crate::http::metrics::HttpMetrics;
use crate::http::request_id;

/// Number of parts to open ahead of the one being sent, because they may come from another node.
const PREFETCH_PARTS: usize = 4;

/// A future that opens one part.
pub(crate) type OpeningPart = BoxFuture<'static, io::Result<ByteStream>>;

/// A request for several ranges of a blob.
pub(crate) struct Multipart {
    pub(crate) digest: Digest,
    /// Size of the whole blob.
    pub(crate) size: u64,
    /// The requested ranges: at least two, none of them empty.
    pub(crate) ranges: Vec<Range<u64>>,
}

impl Multipart {
    /// Builds the 206 response. `first` is the data of the first part, and `open` opens the others.
    pub(crate) fn into_response(
        self,
        first: ByteStream,
        open: impl Fn(Range<u64>) -> OpeningPart + Send + 'static,
        metrics: &HttpMetrics,
    ) -> Response {
        let boundary = self.boundary();
        let heads: Vec<Bytes> =
            self.ranges.iter().enumerate().map(|(at, part)| self.part_header(at, part)).collect();
        let end = Bytes::from(format!("\r\n--{boundary}--\r\n"));
        let parts: u64 = self.ranges.iter().map(|part| part.end - part.start).sum();
        let length = parts + (heads.iter().map(Bytes::len).sum::<usize>() + end.len()) as u64;

        // The body is read after the request's handler has returned, but log lines and forwarded requests still
        // belong to the request.
        let (id, span) = (request_id::current(), Span::current());
        let open = move |part| match (id.clone(), open(part).instrument(span.clone())) {
            (Some(id), opening) => id.scope(opening).boxed(),
            (None, opening) => opening.boxed(),
        };
        let others = stream::iter(self.ranges.into_iter().skip(1)).map(open).buffered(PREFETCH_PARTS);
        let bodies = stream::iter([Ok(first)]).chain(others);
        let parts = stream::iter(heads).zip(bodies).flat_map(|(head, body)| {
            let body = body.unwrap_or_else(|cause| Box::pin(stream::iter([Err(cause)])));
            stream::iter([Ok(head)]).chain(body)
        });
        let all: ByteStream = Box::pin(parts.chain(stream::iter([Ok(end)])));
        let body = reply::body(all, metrics.clone(), self.digest);
        let mut response = reply::reply(StatusCode::PARTIAL_CONTENT, &self.digest, length, body);
        if let Ok(kind) = HeaderValue::from_str(&format!("multipart/byteranges; boundary={boundary}")) {
            response.headers_mut().insert(CONTENT_TYPE, kind);
        }
        response
    }

    /// Returns a boundary that no part contains, because a blob cannot feasibly contain its own digest.
    fn boundary(&self) -> String {
        self.digest.hex().chars().take(64).collect()
    }

    /// Returns the boundary line and headers that precede a part's data.
    fn part_header(&self, at: usize, part: &Range<u64>) -> Bytes {
        let (before, boundary, size) = (if at == 0 { "" } else { "\r\n" }, self.boundary(), self.size);
        let range = format!("bytes {}-{}/{size}", part.start, part.end.saturating_sub(1));
        let kind = "application/octet-stream";
        format!("{before}--{boundary}\r\nContent-Type: {kind}\r\nContent-Range: {range}\r\n\r\n").into()
    }
}
