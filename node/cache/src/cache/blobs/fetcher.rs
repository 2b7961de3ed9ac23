//! The fetcher's side of a blob read, which is served from the store or from a fill (a running download).
//!
//! The fetcher never forwards a request, so requests cannot loop when nodes disagree about the fetcher.

use std::io;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_blobs::fill::{FillReadError, Reader};
use trow_blobs::read::resuming::{Source, Verification};
use trow_blobs::read_cache::{CachedRead, ReadCache};
use trow_raft_types::{NodeId, RepoName};

use super::ahead;
use super::fill::UpstreamFill;
use super::fills::{Fills, Joined};
use super::stats::{ReadCounts, ReadSource};
use super::upstream::Upstream;
use crate::cache::local_blobs::{BlobRequest, LocalBlobs};

/// The maximum number of attempts for a reader that keeps joining failing fills of other repositories.
const ATTEMPTS_MAX: u32 = 3;

/// Serves blobs to all nodes. Cheap to clone.
#[derive(Clone)]
pub struct BlobFetcher {
    pub me: NodeId,
    pub local: LocalBlobs,
    pub fills: Fills,
    pub read_cache: ReadCache,
    pub upstream: Upstream,
    pub reads: ReadCounts,
}

/// A stream that begins at the requested byte.
pub struct OpenedBlob {
    pub source: Source,
    /// The repository that the bytes were fetched from, if known.
    pub origin: Option<RepoName>,
}

impl BlobFetcher {
    /// Reads the blob from the store, joins its fill, or starts one.
    pub async fn open(&self, request: &BlobRequest) -> Result<OpenedBlob, PullError> {
        let mut attempts = 0;
        loop {
            if let Some(opened) = self.open_local(request).await? {
                return Ok(opened);
            }
            attempts += 1;
            let (mut reader, fill) = match self.fills.join(request) {
                Joined::Shared(reader, fill) => {
                    self.reads.count(ReadSource::Shared);
                    (reader, fill)
                }
                Joined::Started(reader, fill) => {
                    self.reads.count(ReadSource::Fill);
                    (reader, fill)
                }
                // The blob was stored after the check above. If it is still unreadable, the file is corrupt and
                // will soon be removed.
                Joined::Stored if attempts > ATTEMPTS_MAX => return Err(PullError::Failed),
                Joined::Stored => continue,
            };
            if request.range.start > 0
                && matches!(timeout(ahead::START_WAIT, reader.wait_for_start()).await, Ok(Ok(true)) | Err(_))
                && let Some(opened) = self.open_ahead(&fill, request).await
            {
                return Ok(opened);
            }
            let name = &fill.name;
            match reader.wait_for_start().await {
                Ok(is_kept) => {
                    let body = self.follow(reader, request.clone());
                    // The last bytes are withheld until the digest is verified. After an error, earlier bytes
                    // may be wrong, so the read must not be resumed.
                    let verification = if is_kept { Verification::Done } else { Verification::None };
                    let source = Source { node: self.me, body, verification, may_resume: !is_kept };
                    return Ok(OpenedBlob { source, origin: fill.origin() });
                }
                Err(FillReadError::OutsideWindow) => {
                    let body = self.upstream.open_direct(request).await?;
                    self.reads.count(ReadSource::Direct);
                    let source =
                        Source { node: self.me, body, verification: Verification::None, may_resume: true };
                    return Ok(OpenedBlob { source, origin: Some(request.name.as_stored().clone()) });
                }
                // The shared fill failed for another repository. Try again for this one.
                Err(FillReadError::Failed(_)) if *name != request.name && attempts < ATTEMPTS_MAX => {}
                Err(FillReadError::Failed(error)) => return Err(error),
            }
        }
    }

    /// Reads a range that is far ahead of the fill from the upstream.
    async fn open_ahead(&self, fill: &Arc<UpstreamFill>, request: &BlobRequest) -> Option<OpenedBlob> {
        let (fetcher, data, whole) = (self.clone(), fill.data.clone(), request.clone());
        let follow = move |rest| fetcher.follow(data.reader(rest), whole);
        let body = ahead::open(fill, &self.upstream, request, follow).await?;
        self.reads.count(ReadSource::Direct);
        let origin = (fill.name == request.name).then(|| request.name.as_stored().clone());
        Some(OpenedBlob {
            source: Source { node: self.me, body, verification: Verification::None, may_resume: false },
            origin,
        })
    }

    /// Reads the blob from the store or from a running fill. Never starts a fill.
    pub async fn open_present(&self, request: &BlobRequest) -> Result<Option<OpenedBlob>, PullError> {
        if let Some(opened) = self.in_store(request).await? {
            return Ok(Some(opened));
        }
        Ok(self.fills.join_in_flight(request).map(|(reader, name)| {
            // The fill is for this repository, or for one that is equally public or private.
            let origin = Some(name.as_stored().clone());
            let body = self.follow(reader, request.clone());
            OpenedBlob {
                source: Source { node: self.me, body, verification: Verification::Done, may_resume: true },
                origin,
            }
        }))
    }

    /// Reads the blob from the read cache for another node, including from a running fill.
    pub async fn open_in_read_cache(&self, request: &BlobRequest) -> Option<OpenedBlob> {
        let (key, range) = (self.fills.read_cache_key(request), &request.range);
        let read = match self.read_cache.follow_for_peer(&key, range.clone()).await {
            Some(read) => read,
            None if self.may_serve_copy(request) => self.read_cache.open_copy(&key, range.clone()).await?,
            None => return None,
        };
        Some(self.opened(read))
    }

    /// Returns whether the read cache has a complete copy that may be served under the request's name.
    pub fn may_serve_copy(&self, request: &BlobRequest) -> bool {
        let copies = self.local.store.copies();
        copies.contains(&request.digest)
            && self.local.origins.may_read_copy(request, copies.origin(&request.digest))
    }

    /// Converts a read from the read cache.
    pub fn opened(&self, CachedRead { body, verification, origin }: CachedRead) -> OpenedBlob {
        OpenedBlob { source: Source { node: self.me, body, verification, may_resume: true }, origin }
    }

    /// Reads the blob from the store, and counts the read.
    pub async fn open_local(&self, request: &BlobRequest) -> Result<Option<OpenedBlob>, PullError> {
        let opened = self.in_store(request).await?;
        if opened.is_some() {
            self.reads.count(ReadSource::Local);
        }
        Ok(opened)
    }

    async fn in_store(&self, request: &BlobRequest) -> Result<Option<OpenedBlob>, PullError> {
        let Some(body) = self.local.open(request).await? else { return Ok(None) };
        let source = Source { node: self.me, body, verification: Verification::Done, may_resume: true };
        Ok(Some(OpenedBlob { source, origin: self.local.origins.get(&request.digest) }))
    }

    /// Streams from a fill. A reader that falls behind the memory window continues with its own request to
    /// the upstream.
    fn follow(&self, reader: Reader, request: BlobRequest) -> ByteStream {
        enum Reading {
            Fill(Reader, Upstream, Box<BlobRequest>),
            Straight(ByteStream),
        }
        let reading = Reading::Fill(reader, self.upstream.clone(), Box::new(request));
        Box::pin(stream::try_unfold(reading, |reading| async move {
            let mut body = match reading {
                Reading::Straight(body) => body,
                Reading::Fill(mut reader, upstream, request) => match reader.next().await {
                    Ok(next) => {
                        return Ok(next.map(|bytes| (bytes, Reading::Fill(reader, upstream, request))));
                    }
                    Err(FillReadError::Failed(error)) => return Err(io::Error::other(error)),
                    Err(FillReadError::OutsideWindow) => {
                        let range = reader.offset()..request.range.end;
                        drop(reader);
                        let rest = BlobRequest { range, ..*request };
                        upstream.open_direct(&rest).await.map_err(io::Error::other)?
                    }
                },
            };
            Ok(body.next().await.transpose()?.map(|bytes| (bytes, Reading::Straight(body))))
        }))
    }
}
