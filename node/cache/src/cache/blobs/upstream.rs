//! Reads unverified blob data directly from the upstream registry.

use std::future::ready;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::fill::STALL_TIMEOUT;
use trow_raft_types::Digest;

use crate::cache::errors;
use crate::cache::local_blobs::BlobRequest;
use crate::upstream::{Registries, UpstreamError};

/// The maximum number of concurrent readers that stream directly from an upstream.
const DIRECT_READERS_MAX: usize = 16;
/// The `Retry-After` for readers beyond that limit.
const RETRY: Duration = Duration::from_secs(2);

/// The client for upstream blobs. Cheap to clone.
#[derive(Clone)]
pub struct Upstream {
    pub registries: Registries,
    direct_permits: Arc<Semaphore>,
}

/// A response body that starts at the requested offset.
pub struct UpstreamBody {
    pub bytes: ByteStream,
    /// The upstream sent a length, so the end of the body is the end of the blob.
    pub has_length: bool,
    /// The upstream ignored the range, so all earlier bytes must arrive first.
    pub is_skipping: bool,
}

/// A failure to open an upstream blob.
#[derive(Debug)]
pub enum OpenError {
    /// A retry cannot succeed.
    Permanent(PullError),
    /// A retry may succeed.
    Transient(PullError),
}

impl Upstream {
    /// Creates a client that fetches from `registries`.
    pub fn new(registries: Registries) -> Upstream {
        Upstream { registries, direct_permits: Arc::new(Semaphore::new(DIRECT_READERS_MAX)) }
    }

    /// Opens a blob of `size` bytes at offset `at`, if the configuration allows requests to the upstream.
    pub async fn open(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        size: u64,
        at: u64,
    ) -> Result<UpstreamBody, OpenError> {
        self.open_part(name, digest, size, at..size).await
    }

    /// Like [`Self::open`], but the body may end after `range`.
    async fn open_part(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        size: u64,
        Range { start: at, end }: Range<u64>,
    ) -> Result<UpstreamBody, OpenError> {
        let rules = self.registries.rules(name);
        rules.allowed.map_err(|why| OpenError::Permanent(PullError::Denied(why)))?;
        if rules.offline {
            return Err(OpenError::Permanent(PullError::Offline));
        }
        let bad =
            |why: String| OpenError::Permanent(PullError::Bad(format!("upstream {}: {why}", name.host())));
        let end = Some(end).filter(|end| (at + 1..size).contains(end));
        let arriving =
            self.registries.blob_range(name, digest, at, end).await.map_err(|error| match error {
                error @ UpstreamError::Unavailable { .. } => {
                    OpenError::Transient(errors::from_upstream(error))
                }
                error => OpenError::Permanent(errors::from_upstream(error)),
            })?;
        if let Some(other) = arriving.size.filter(|other| *other != size) {
            return Err(bad(format!("returned {other} bytes for blob {digest}, expected {size}")));
        }
        let Some(skip) = at.checked_sub(arriving.from) else {
            return Err(bad(format!("resumed a blob at byte {} instead of {at}", arriving.from)));
        };
        let has_length = arriving.size.is_some();
        Ok(UpstreamBody { bytes: skipping(arriving.body, skip), has_length, is_skipping: skip > 0 })
    }

    /// Streams directly from the upstream, for a reader outside a fill's memory window.
    ///
    /// # Errors
    /// Fails if the upstream does, or if there are too many direct readers.
    pub async fn open_direct(&self, request: &BlobRequest) -> Result<ByteStream, PullError> {
        let BlobRequest { name, digest, size, range, .. } = request;
        let busy = || PullError::Unavailable {
            why: format!(
                "upstream {}: no space to cache blobs, and too many uncached downloads are running",
                name.host()
            ),
            retry: RETRY,
        };
        let permit = Arc::clone(&self.direct_permits).try_acquire_owned().map_err(|_| busy())?;
        let opened = self.open_part(name, digest, *size, range.clone()).await?;
        Ok(limited(opened.bytes, range.end - range.start, Some(permit)))
    }

    /// Streams a range directly from the upstream. Returns `None` if that does not support ranges.
    pub async fn open_range(&self, request: &BlobRequest) -> Result<Option<ByteStream>, PullError> {
        let BlobRequest { name, digest, size, range, .. } = request;
        let opened = self.open_part(name, digest, *size, range.clone()).await?;
        Ok((!opened.is_skipping).then(|| limited(opened.bytes, range.end - range.start, None)))
    }
}

impl From<OpenError> for PullError {
    fn from((OpenError::Permanent(error) | OpenError::Transient(error)): OpenError) -> PullError {
        error
    }
}

/// Returns the first `length` bytes of `body`, and fails if it stalls or ends early.
fn limited(body: ByteStream, length: u64, permit: Option<OwnedSemaphorePermit>) -> ByteStream {
    Box::pin(stream::try_unfold((body, length, permit), |(mut body, left, permit)| async move {
        if left == 0 {
            return Ok(None);
        }
        let next = tokio::time::timeout(STALL_TIMEOUT, body.next()).await.ok().flatten().transpose()?;
        let Some(mut bytes) = next else {
            return Err(io::Error::other("the upstream transfer was interrupted"));
        };
        bytes.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        let left = left - bytes.len() as u64;
        Ok(Some((bytes, (body, left, permit))))
    }))
}

/// Drops the first `skip` bytes of `body`, for an upstream that ignores ranges. Skipped chunks are yielded
/// empty, so that the caller does not mistake skipping for a stall.
fn skipping(body: ByteStream, skip: u64) -> ByteStream {
    if skip == 0 {
        return body;
    }
    Box::pin(body.scan(skip, |skip, item| {
        ready(Some(item.map(|mut bytes| {
            let gone = bytes.len().min(usize::try_from(*skip).unwrap_or(usize::MAX));
            *skip -= gone as u64;
            bytes.split_off(gone)
        })))
    }))
}
