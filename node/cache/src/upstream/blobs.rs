//! Fetches blobs from an upstream. The caller must verify the data that it stores or relays.
//!
//! Blobs are requested by digest only. A manifest's `urls` are never followed.

use http::header::{CONTENT_LENGTH, CONTENT_RANGE, RANGE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use trow_api_oci::ByteStream;
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use super::error::UpstreamError;
use super::metrics::RequestKind;
use super::registry::{Registry, RegistryRequest, needs_get};

/// A streamed blob. Neither its content nor its length is verified.
pub struct BlobStream {
    /// The size of the whole blob in bytes, if the upstream reported it.
    pub size: Option<u64>,
    /// The offset of the first byte: the requested offset, or 0 if the upstream does not support ranges.
    pub from: u64,
    /// The data. Fails if the transfer is interrupted or stalls. Holds a concurrency permit until it is dropped.
    pub body: ByteStream,
}

impl std::fmt::Debug for BlobStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlobStream")
            .field("size", &self.size)
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

/// Streams a blob from offset `from`, at least up to `end`.
pub(super) async fn open(
    registry: &Registry,
    name: &UpstreamName,
    digest: &Digest,
    from: u64,
    end: Option<u64>,
) -> Result<BlobStream, UpstreamError> {
    let mut headers = HeaderMap::new();
    if from > 0 || end.is_some() {
        let last = end.map(|end| (end - 1).to_string()).unwrap_or_default();
        let range =
            HeaderValue::try_from(format!("bytes={from}-{last}")).map_err(|error| registry.bad(error))?;
        headers.insert(RANGE, range);
    }
    let answer = registry.get(request(Method::GET, name, digest, headers)).await?;
    let (size, from) = match answer.response.status() {
        StatusCode::PARTIAL_CONTENT => match content_range(answer.response.headers(), end) {
            Some((first, size)) if first == from => (size, from),
            _ => return Err(registry.bad("returned the wrong range of a blob")),
        },
        _ => (answer.response.content_length(), 0),
    };
    let size = size.map(|size| check_size(registry, size)).transpose()?;
    Ok(BlobStream { size, from, body: registry.stream(answer) })
}

/// Returns a blob's size in bytes, from a HEAD request if supported, otherwise from the headers of a GET.
pub(super) async fn size(
    registry: &Registry,
    name: &UpstreamName,
    digest: &Digest,
) -> Result<u64, UpstreamError> {
    let answer = registry.exchange(request(Method::HEAD, name, digest, HeaderMap::new())).await?;
    let size = if needs_get(&answer.response) {
        // The response holds a permit until it is dropped, and the concurrency limit may be one.
        drop(answer);
        None
    } else {
        let size = registry.error_for_status(answer)?.response.headers().get(CONTENT_LENGTH).cloned();
        size.and_then(|size| size.to_str().ok()?.parse().ok())
    };
    match size {
        Some(size) => check_size(registry, size),
        None => {
            let size = open(registry, name, digest, 0, None).await?.size;
            size.ok_or_else(|| registry.bad("did not report the blob size"))
        }
    }
}

/// Rejects a size that no OCI descriptor can declare, so that adding an offset or an overhead cannot overflow.
fn check_size(registry: &Registry, size: u64) -> Result<u64, UpstreamError> {
    match i64::try_from(size) {
        Ok(_) => Ok(size),
        Err(_) => Err(registry.bad("reported a blob size above 2^63 - 1 bytes")),
    }
}

fn request<'a>(
    method: Method,
    name: &'a UpstreamName,
    digest: &Digest,
    headers: HeaderMap,
) -> RegistryRequest<'a> {
    let path = format!("blobs/{digest}");
    RegistryRequest { method, kind: RequestKind::Blob, name, path, query: String::new(), headers, push: None }
}

/// Parses the first offset and the total size from a `Content-Range` such as `bytes 5-9/10`.
fn content_range(headers: &HeaderMap, end: Option<u64>) -> Option<(u64, Option<u64>)> {
    let (range, size) = headers.get(CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
    let size = if size == "*" { None } else { Some(size.parse::<u64>().ok()?) };
    // A range that ends early would leave the blob incomplete without an error.
    let is_to_end = size.is_none_or(|size| [Some(size), end.or(Some(size))].contains(&last.checked_add(1)));
    (first <= last && is_to_end).then_some((first, size))
}
