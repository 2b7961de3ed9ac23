//! The fetcher's side of a blob read, which is served from the store or from a fill (a running download).
//!
//! The fetcher never forwards a request, so requests cannot loop when nodes disagree about the fetcher.

use std::io;

use futures::{StreamExt as _, stream};
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_blobs::read::resuming::Source;
use trow_raft_types::{NodeId, RepoName};

use super::fill::{Reader, Stopped};
use super::fills::{Fills, Joined};
use super::stats::{ReadCounts, ReadFrom};
use super::upstream::Upstream;
use crate::cache::local_blobs::{BlobRequest, LocalBlobs};

/// The maximum number of attempts for a reader that keeps joining failing fills of other repositories.
const SHARED: u32 = 3;

/// Serves blobs to all nodes. Cheap to clone.
#[derive(Clone)]
pub struct BlobFetcher {
    pub me: NodeId,
    pub local: LocalBlobs,
    pub fills: Fills,
    pub upstream: Upstream,
    pub reads: ReadCounts,
}

/// A stream that begins at the requested byte.
pub struct Opened {
    pub source: Source,
    /// The repository that the bytes were fetched from, if known.
    pub origin: Option<RepoName>,
}

impl BlobFetcher {
    /// Reads the blob from the store, joins its fill, or starts one.
    pub async fn open(&self, request: &BlobRequest) -> Result<Opened, PullError> {
        let mut attempts = 0;
        loop {
            if let Some(opened) = self.open_local(request).await? {
                return Ok(opened);
            }
            attempts += 1;
            let mut reader = match self.fills.join(request) {
                Joined::Shared(reader) => {
                    self.reads.count(ReadFrom::Shared);
                    reader
                }
                Joined::Started(reader) => {
                    self.reads.count(ReadFrom::Fill);
                    reader
                }
                // The blob was stored after the check above. If it is still unreadable, the file is corrupt and
                // will soon be removed.
                Joined::Here if attempts > SHARED => return Err(PullError::Failed),
                Joined::Here => continue,
            };
            match reader.opened().await {
                Ok(is_kept) => {
                    let body = self.follow(reader, request.clone());
                    // The last bytes are withheld until the digest is verified. After an error, earlier bytes
                    // may be wrong, so the read must not be resumed.
                    let source = Source { node: self.me, body, is_checked: is_kept, may_resume: !is_kept };
                    return Ok(Opened { source, origin: None });
                }
                Err(Stopped::Passed) => {
                    let body = self.upstream.straight(request).await?;
                    self.reads.count(ReadFrom::Straight);
                    let source = Source { node: self.me, body, is_checked: false, may_resume: true };
                    return Ok(Opened { source, origin: None });
                }
                // The shared fill failed for another repository. Try again for this one.
                Err(Stopped::Failed(_)) if *reader.name() != request.name && attempts < SHARED => {}
                Err(Stopped::Failed(error)) => return Err(error),
            }
        }
    }

    /// Reads the blob from the store or from a running fill. Never starts a fill.
    pub async fn open_present(&self, request: &BlobRequest) -> Result<Option<Opened>, PullError> {
        if let Some(opened) = self.in_store(request).await? {
            return Ok(Some(opened));
        }
        Ok(self.fills.arriving(request).map(|reader| {
            // The fill is for this repository, or for one that is equally public or private.
            let origin = Some(reader.name().as_stored().clone());
            let body = self.follow(reader, request.clone());
            Opened { source: Source { node: self.me, body, is_checked: true, may_resume: true }, origin }
        }))
    }

    /// Reads the blob from the store, and counts the read.
    pub async fn open_local(&self, request: &BlobRequest) -> Result<Option<Opened>, PullError> {
        let opened = self.in_store(request).await?;
        if opened.is_some() {
            self.reads.count(ReadFrom::Here);
        }
        Ok(opened)
    }

    async fn in_store(&self, request: &BlobRequest) -> Result<Option<Opened>, PullError> {
        let Some(body) = self.local.open(request).await? else { return Ok(None) };
        let source = Source { node: self.me, body, is_checked: true, may_resume: true };
        Ok(Some(Opened { source, origin: self.local.origins.of(&request.digest) }))
    }

    /// Streams from a fill. A reader that falls behind the memory window continues with its own request to
    /// the upstream.
    fn follow(&self, reader: Reader, request: BlobRequest) -> ByteStream {
        enum Reading {
            Fill(Reader, Upstream, BlobRequest),
            Straight(ByteStream),
        }
        let reading = Reading::Fill(reader, self.upstream.clone(), request);
        Box::pin(stream::try_unfold(reading, |reading| async move {
            let mut body = match reading {
                Reading::Straight(body) => body,
                Reading::Fill(mut reader, upstream, request) => match reader.next().await {
                    Ok(next) => {
                        return Ok(next.map(|bytes| (bytes, Reading::Fill(reader, upstream, request))));
                    }
                    Err(Stopped::Failed(error)) => return Err(io::Error::other(error)),
                    Err(Stopped::Passed) => {
                        let range = reader.at()..request.range.end;
                        drop(reader);
                        let rest = BlobRequest { range, ..request };
                        upstream.straight(&rest).await.map_err(io::Error::other)?
                    }
                },
            };
            Ok(body.next().await.transpose()?.map(|bytes| (bytes, Reading::Straight(body))))
        }))
    }
}
