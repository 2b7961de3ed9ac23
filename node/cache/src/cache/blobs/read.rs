//! Reads an upstream blob from this node's store, or otherwise from the blob's fetcher.
//!
//! If the fetcher fails, the next one resumes at the same offset. Data from other nodes is not written to disk.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_blobs::peers::wire::Fault;
use trow_blobs::peers::{CachedBlobRequest, PeerBlobs, PeerError};
use trow_blobs::read::resuming::{Interruption, ResumingReader, Source, Sources};
use trow_raft_types::{NodeId, RepoName};

use super::fetcher::{BlobFetcher, OpenedBlob};
use super::stats::ReadSource;
use crate::cache::errors;
use crate::cache::fetcher_ring::FetcherRing;
use crate::cache::local_blobs::BlobRequest;

/// The time limit for the first byte, because container runtimes time out after 30 s. The fill continues.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(25);
/// The `Retry-After` for a client whose wait timed out.
const RETRY: Duration = Duration::from_secs(5);
/// The maximum number of times that a transfer is resumed before the client receives an error.
const RESUMES_MAX: u32 = 20;

/// Opens a stream of the requested bytes.
///
/// # Errors
/// Returns the upstream's or the fetcher's error if it occurs before the first byte.
pub async fn open(
    fetcher: BlobFetcher,
    ring: FetcherRing,
    peers: PeerBlobs,
    request: BlobRequest,
) -> Result<ByteStream, PullError> {
    let (digest, size, range) = (request.digest, request.size, request.range.clone());
    let mut fetchers =
        Fetchers { fetcher, ring, peers, request, failed: Vec::new(), resumes: 0, origin: None };
    let first =
        timeout(FIRST_BYTE_TIMEOUT, fetchers.open_next(range.clone())).await.unwrap_or_else(|_| {
            let why = format!("upstream {}: timed out waiting for the blob", fetchers.request.name.host());
            Err(PullError::Unavailable { why, retry: RETRY })
        })?;
    fetchers.origin = first.origin;
    Ok(ResumingReader::new(fetchers, digest, size, range).starting_with(first.source).into_stream())
}

/// Tries the fetchers of a blob, one after another.
struct Fetchers {
    /// Used when this node is the fetcher.
    fetcher: BlobFetcher,
    ring: FetcherRing,
    peers: PeerBlobs,
    request: BlobRequest,
    /// The nodes that failed and are not retried.
    failed: Vec<NodeId>,
    resumes: u32,
    /// The repository that the bytes were fetched from, if all sources so far agree.
    origin: Option<RepoName>,
}

impl Fetchers {
    async fn open_next(&mut self, range: Range<u64>) -> Result<OpenedBlob, PullError> {
        let request = BlobRequest { range, ..self.request.clone() };
        if let Some(opened) = self.fetcher.open_local(&request).await? {
            return Ok(opened);
        }
        let BlobRequest { name, digest, size, range } = &request;
        let (repo, size) = (name.as_stored(), *size);
        while let Some(node) = self.ring.other_fetcher(&digest.to_string(), &self.failed) {
            let for_user = self.fetcher.upstream.registries.is_private(name);
            let wanted = CachedBlobRequest {
                repo,
                digest,
                size,
                range: range.clone(),
                only_if_cached: false,
                for_user,
            };
            match self.peers.fetch_cached(node, wanted).await {
                Ok(fetched) if fetched.size == size => {
                    self.fetcher.reads.count(ReadSource::Peer);
                    let source = Source { node, body: fetched.body, is_verified: false, may_resume: true };
                    return Ok(OpenedBlob { source, origin: fetched.origin });
                }
                Ok(fetched) => {
                    let has = fetched.size;
                    let why = format!("{name} lists blob {digest} with {size} bytes, but it has {has}");
                    return Err(PullError::Bad(why));
                }
                Err(error @ PeerError::Fault(Fault::Upstream { .. })) => {
                    return Err(errors::from_peer(error));
                }
                Err(error) => {
                    tracing::debug!(%node, %digest, %error, "blob fetcher failed, trying the next node");
                    self.failed.push(node);
                }
            }
        }
        self.fetcher.open(&request).await
    }
}

impl Sources for Fetchers {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        let opened = self.open_next(range).await.map_err(io::Error::other)?;
        self.origin = self.origin.take().filter(|origin| Some(origin) == opened.origin.as_ref());
        Ok(opened.source)
    }

    fn on_interrupted(
        &mut self,
        Interruption { node, at, made_progress: gave_bytes, why }: Interruption,
    ) -> io::Result<()> {
        tracing::debug!(%node, digest = %self.request.digest, at, why, "resuming pull from another source");
        // Retry a node that sent some data. If it is still running, it can report why the transfer stopped.
        if !gave_bytes && node != self.fetcher.me {
            self.failed.push(node);
        }
        self.resumes += 1;
        if self.resumes > RESUMES_MAX {
            return Err(io::Error::other("the transfer was interrupted repeatedly"));
        }
        Ok(())
    }

    fn cache_small(&mut self, blob: Bytes) {
        self.fetcher.local.cache_small(&self.request, self.origin.take(), blob);
    }
}
