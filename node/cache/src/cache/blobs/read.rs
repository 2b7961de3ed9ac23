//! Reads an upstream blob from this node's store, through its read cache, or from the blob's fetcher.
//!
//! If the fetcher fails, the next one resumes at the same offset.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_blobs::peers::{CachedBlobRequest, FetchedBlob, PeerBlobs, PeerError};
use trow_blobs::read::resuming::{Interruption, ResumingReader, Source, Sources, Verification};
use trow_blobs::read_cache::FillSources;
use trow_blobs::store::SMALL;
use trow_raft_types::{NodeId, RepoName};

use super::fetcher::{BlobFetcher, OpenedBlob};
use super::stats::ReadSource;
use crate::cache::failover::Failover;
use crate::cache::fetcher_ring::FetcherRing;
use crate::cache::local_blobs::BlobRequest;

/// The time limit for the first byte, because container runtimes time out after 30 s. The fill continues.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(25);
/// The `Retry-After` for a client whose wait timed out.
const RETRY: Duration = Duration::from_secs(5);
/// The maximum number of times that a transfer is resumed before the client receives an error.
const RESUMES_MAX: u32 = 20;

/// Tries the fetchers of a blob, one after another.
#[derive(Clone)]
pub struct Fetchers {
    /// Used when this node is the fetcher.
    fetcher: BlobFetcher,
    peers: PeerBlobs,
    request: BlobRequest,
    /// The blob's first fetcher, unless that is this node.
    seed: Option<NodeId>,
    failover: Failover,
    resumes: u32,
    /// The repository that the bytes were fetched from, if all sources so far agree.
    origin: Option<RepoName>,
    has_opened: bool,
}

impl Fetchers {
    /// Creates the sources for `request`.
    pub fn new(fetcher: BlobFetcher, ring: &FetcherRing, peers: PeerBlobs, request: BlobRequest) -> Fetchers {
        let failover =
            Failover::new(ring, &fetcher.upstream.registries, &request.name, request.digest.to_string());
        Fetchers {
            fetcher,
            peers,
            request,
            seed: failover.next().ok().flatten(),
            failover,
            resumes: 0,
            origin: None,
            has_opened: false,
        }
    }

    /// Opens a stream of the requested bytes, through the read cache if `use_read_cache`.
    ///
    /// # Errors
    /// Returns the upstream's or the fetcher's error if it occurs before the first byte.
    pub async fn into_stream(mut self, use_read_cache: bool) -> Result<ByteStream, PullError> {
        let (digest, size, range) = (self.request.digest, self.request.size, self.request.range.clone());
        let first =
            timeout(FIRST_BYTE_TIMEOUT, self.open_first(use_read_cache)).await.unwrap_or_else(|_| {
                let why = format!("upstream {}: timed out waiting for the blob", self.request.name.host());
                Err(PullError::Unavailable { why, retry: RETRY })
            })?;
        let first = self.record_origin(first);
        Ok(ResumingReader::new(self, digest, size, range).starting_with(first).into_stream())
    }

    async fn open_first(&mut self, use_read_cache: bool) -> Result<OpenedBlob, PullError> {
        let BlobRequest { size, range, .. } = &self.request;
        if use_read_cache
            && *size > SMALL
            && !self.fetcher.local.has(&self.request)
            && let Some(opened) = self.open_in_read_cache().await?
        {
            return Ok(opened);
        }
        self.open_next(range.clone()).await
    }

    async fn open_in_read_cache(&self) -> Result<Option<OpenedBlob>, PullError> {
        let (fetcher, range) = (&self.fetcher, &self.request.range);
        let key = fetcher.fills.read_cache_key(&self.request);
        if fetcher.may_serve_copy(&self.request)
            && let Some(read) = fetcher.read_cache.open_complete(&key, range.clone()).await
        {
            fetcher.reads.count(ReadSource::Local);
            return Ok(Some(fetcher.opened(read)));
        }
        // The fetcher stores the blob itself.
        if self.seeds().is_empty() {
            return Ok(None);
        }
        let read = fetcher.read_cache.open_fill(&key, range.clone(), || self.clone()).await?;
        Ok(read.map(|read| fetcher.opened(read)))
    }

    fn record_origin(&mut self, OpenedBlob { source, origin }: OpenedBlob) -> Source {
        let is_first = !std::mem::replace(&mut self.has_opened, true);
        self.origin = origin.filter(|origin| is_first || self.origin.as_ref() == Some(origin));
        source
    }

    /// Requests `range` from `node`. Unless it is the fetcher, it serves only what it has or is receiving.
    async fn fetch(
        &self,
        node: NodeId,
        is_fetcher: bool,
        range: Range<u64>,
    ) -> Result<FetchedBlob, PeerError> {
        let BlobRequest { name, digest, size, .. } = &self.request;
        let wanted = CachedBlobRequest {
            repo: name.as_stored(),
            digest,
            size: *size,
            range,
            only_if_cached: !is_fetcher,
            read_cache: !is_fetcher,
            for_user: self.request.for_user,
        };
        self.peers.fetch_cached(node, wanted).await
    }

    fn opened_on(&self, node: NodeId, fetched: FetchedBlob) -> OpenedBlob {
        self.fetcher.reads.count(ReadSource::Peer);
        let source = Source { node, body: fetched.body, verification: Verification::None, may_resume: true };
        OpenedBlob { source, origin: fetched.origin }
    }

    async fn open_next(&mut self, range: Range<u64>) -> Result<OpenedBlob, PullError> {
        let request = BlobRequest { range, ..self.request.clone() };
        if let Some(opened) = self.fetcher.open_local(&request).await? {
            return Ok(opened);
        }
        let BlobRequest { name, digest, size, range, .. } = &request;
        let size = *size;
        loop {
            let Some(node) = self.failover.next()? else {
                match self.fetcher.open(&request).await {
                    Ok(opened) => return Ok(opened),
                    Err(error) => self.failover.failed_here(error)?,
                }
                continue;
            };
            match self.fetch(node, true, range.clone()).await {
                Ok(fetched) if fetched.size == size => return Ok(self.opened_on(node, fetched)),
                Ok(fetched) => {
                    let has = fetched.size;
                    let why = format!("{name} lists blob {digest} with {size} bytes, but it has {has}");
                    return Err(PullError::Bad(why));
                }
                Err(error) => self.failover.failed_on(node, error)?,
            }
        }
    }
}

impl Sources for Fetchers {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        let opened = self.open_next(range).await.map_err(io::Error::other)?;
        Ok(self.record_origin(opened))
    }

    fn on_interrupted(
        &mut self,
        Interruption { node, at, made_progress: gave_bytes, why }: Interruption,
    ) -> io::Result<()> {
        tracing::debug!(%node, digest = %self.request.digest, at, why, "resuming pull from another source");
        // Retry a node that sent some data. If it is still running, it can report why the transfer stopped.
        if !gave_bytes && node != self.fetcher.me {
            self.failover.skip(node);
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

impl FillSources for Fetchers {
    fn seeds(&self) -> Vec<NodeId> {
        self.seed.into_iter().collect()
    }

    async fn open_peer(&mut self, node: NodeId, range: Range<u64>) -> Option<Source> {
        let fetched = self.fetch(node, self.seeds().contains(&node), range).await;
        let opened = self.opened_on(node, fetched.ok().filter(|fetched| fetched.size == self.request.size)?);
        Some(self.record_origin(opened))
    }

    fn may_serve_copy(&self) -> bool {
        self.fetcher.may_serve_copy(&self.request)
    }

    fn origin(&self) -> Option<RepoName> {
        self.origin.clone()
    }

    fn on_verified(&self) -> Option<RepoName> {
        let BlobRequest { name, digest, .. } = &self.request;
        self.fetcher.local.origins.record_copy(digest, name.as_stored(), self.origin.clone())
    }
}
