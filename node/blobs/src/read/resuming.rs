//! Streams a blob from several sources, resuming from the next one when a source fails.
//!
//! Both pushed and cached blobs are read this way. Invariant: each byte is returned once, in order. A whole blob
//! from peers is hashed as it streams, and its last piece is withheld until the digest matches, so corrupt data
//! ends in an error. A range cannot be hashed and relies on the sending node's verification.
//!
//! A fill hashes a blob once for all its readers. If a reader loses its fill, it reads and hashes the blob from the
//! start, and continues only if the bytes that it has already returned have the same checksum.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use tracing::Instrument as _;
use trow_api_oci::ByteStream;
use trow_api_oci::http::request_id;
use trow_raft_disk::checksum::Crc32c;
use trow_raft_types::{Digest, Hasher, NodeId};

use crate::store::SMALL;

/// An open stream of the requested bytes.
pub struct Source {
    /// The sending node.
    pub node: NodeId,
    /// The bytes.
    pub body: ByteStream,
    /// How the source verifies the data.
    pub verification: Verification,
    /// Whether another source may continue after an error. False if the error can mean that earlier bytes were
    /// corrupt and this reader does not hash them. An error of kind `InvalidData` always means that.
    pub may_resume: bool,
}

/// How a source verifies its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// The data is verified, or the source cannot be resumed after an error.
    Done,
    /// The end of the blob is withheld until all of it is verified. After an error, earlier bytes may be wrong.
    AtEnd,
    /// The data is not verified on this node.
    None,
}

/// A source that ended before it had sent all requested bytes.
pub struct Interruption {
    /// The sending node.
    pub node: NodeId,
    /// The offset of the first missing byte.
    pub at: u64,
    /// Whether the source sent any bytes.
    pub made_progress: bool,
    /// The cause.
    pub why: String,
}

/// The sources from which one blob can be read.
pub trait Sources: Send + 'static {
    /// Opens the next source for `range`.
    ///
    /// # Errors
    /// No source is left. This ends the stream.
    fn open(&mut self, range: Range<u64>) -> impl Future<Output = io::Result<Source>> + Send;

    /// Called when a source is interrupted.
    ///
    /// # Errors
    /// No further source should be tried. This ends the stream.
    fn on_interrupted(&mut self, source: Interruption) -> io::Result<()>;

    /// Called with a complete small blob that came from peers and matches its digest.
    fn cache_small(&mut self, blob: Bytes);
}

/// Reads a range of a blob from `S`.
pub struct ResumingReader<S> {
    sources: S,
    digest: Digest,
    size: u64,
    /// The offset of the next byte, and the exclusive end of the range.
    at: u64,
    end: u64,
    current: Option<ActiveSource>,
    /// The hash of the bytes so far, if the whole blob is read from peers.
    hash: Option<Hasher>,
    /// For a small blob, the bytes that were hashed.
    whole: Vec<u8>,
    /// The nodes that sent bytes that only `hash` verifies.
    senders: Vec<NodeId>,
    /// The checksum of the bytes so far, while the reader relies on [`Verification::AtEnd`].
    unverified: Option<Crc32c>,
    replay: Option<Replay>,
}

/// The second read of bytes that were returned but never verified.
struct Replay {
    /// The number of those bytes, and their checksum.
    len: u64,
    expected: u32,
    checksum: Crc32c,
}

struct ActiveSource {
    source: Source,
    /// The offset at which the source started.
    begun: u64,
}

impl<S: Sources> ResumingReader<S> {
    /// Creates a reader for `range` of a blob of `size` bytes.
    pub fn new(sources: S, digest: Digest, size: u64, range: Range<u64>) -> Self {
        let is_whole = range.start == 0 && range.end >= size;
        ResumingReader {
            sources,
            digest,
            size,
            at: range.start,
            end: range.end.min(size),
            current: None,
            hash: is_whole.then(|| Hasher::new(digest.algorithm())),
            whole: Vec::new(),
            senders: Vec::new(),
            unverified: None,
            replay: None,
        }
    }

    /// Sets an already opened source as the first one.
    pub fn starting_with(mut self, source: Source) -> Self {
        self.current = Some(ActiveSource { source, begun: self.at });
        self
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    /// No source provides the rest, or the data does not match the digest.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        // An empty blob needs no source.
        while self.at < self.end {
            let mut current = match self.current.take() {
                Some(current) => current,
                None => ActiveSource { source: self.sources.open(self.at..self.end).await?, begun: self.at },
            };
            let why = match current.source.body.next().await {
                Some(Ok(bytes)) if bytes.is_empty() => {
                    self.current = Some(current);
                    continue;
                }
                Some(Ok(bytes)) if bytes.len() as u64 <= self.end - self.at => {
                    self.at += bytes.len() as u64;
                    self.verify(&current.source, &bytes)?;
                    self.current = Some(current);
                    match self.skip_replayed(bytes)? {
                        bytes if bytes.is_empty() => continue,
                        bytes => return Ok(Some(bytes)),
                    }
                }
                Some(Ok(_)) => "the peer sent more data than requested".to_owned(),
                Some(Err(error))
                    if !current.source.may_resume || error.kind() == io::ErrorKind::InvalidData =>
                {
                    return Err(error);
                }
                Some(Err(error)) => error.to_string(),
                None => "unexpected end of data".to_owned(),
            };
            let (node, at) = (current.source.node, self.at);
            self.sources.on_interrupted(Interruption { node, at, made_progress: at > current.begun, why })?;
            if let Some(mut returned) = self.unverified.take() {
                self.replay =
                    Some(Replay { len: at, expected: returned.finish(), checksum: Crc32c::default() });
                (self.at, self.hash) = (0, Some(Hasher::new(self.digest.algorithm())));
            }
        }
        Ok(None)
    }

    /// Converts the rest into a stream. It outlives the request handler, but keeps the request's ID and span.
    pub fn into_stream(self) -> ByteStream {
        let (id, span) = (request_id::current(), tracing::Span::current());
        Box::pin(stream::try_unfold(self, move |mut reader| {
            let next = async move { Ok::<_, io::Error>(reader.next().await?.map(|bytes| (bytes, reader))) };
            match id.clone() {
                Some(id) => id.scope(next).instrument(span.clone()).boxed(),
                None => next.boxed(),
            }
        }))
    }

    /// Removes the part of the latest piece that was returned before, and fails if it was different then.
    fn skip_replayed(&mut self, mut bytes: Bytes) -> io::Result<Bytes> {
        let Some(replay) = &mut self.replay else { return Ok(bytes) };
        let new = bytes.split_off(bytes.len() - self.at.saturating_sub(replay.len) as usize);
        replay.checksum.update(&bytes);
        if let Some(mut replay) = self.replay.take_if(|replay| self.at >= replay.len)
            && replay.checksum.finish() != replay.expected
        {
            tracing::error!(digest = %self.digest, "blob from peers does not match its digest, download aborted");
            return Err(mismatch());
        }
        Ok(new)
    }

    /// Hashes data from peers, and fails on the last piece if the blob does not match the digest.
    fn verify(&mut self, source: &Source, bytes: &Bytes) -> io::Result<()> {
        let are_first = self.at == bytes.len() as u64;
        match source.verification {
            // Hashing every local read would be too expensive. If a peer takes over, its part relies on that
            // peer's own verification.
            Verification::Done if are_first => self.hash = None,
            Verification::AtEnd if are_first && self.replay.is_none() => {
                self.unverified = self.hash.take().map(|_| Crc32c::default());
            }
            _ => {}
        }
        if let Some(checksum) = &mut self.unverified {
            checksum.update(bytes);
        }
        let Some(hash) = &mut self.hash else { return Ok(()) };
        hash.update(bytes);
        if source.verification != Verification::Done && self.senders.last() != Some(&source.node) {
            self.senders.push(source.node);
        }
        let is_small = self.size <= SMALL;
        if is_small {
            self.whole.extend_from_slice(bytes);
        }
        if self.at < self.end {
            return Ok(());
        }
        if self.hash.take().map(Hasher::finish) != Some(self.digest) {
            tracing::error!(digest = %self.digest, last_source = %source.node, senders = ?self.senders, "blob from peers does not match its digest, download aborted");
            return Err(mismatch());
        }
        if is_small {
            self.sources.cache_small(std::mem::take(&mut self.whole).into());
        }
        Ok(())
    }
}

fn mismatch() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the relayed content does not match the digest")
}

#[cfg(test)]
mod tests;
