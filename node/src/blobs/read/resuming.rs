//! One unbroken body of a blob from several sources: where one of them ends, the next goes on.
//!
//! The cluster's own blobs and those of other registries are both read with it. Always holds: bytes come in
//! order and none twice. A whole blob that other nodes send is hashed on its way, and its last piece is given
//! only when all of it has the digest, so that wrong bytes end in an error. A range cannot be hashed and
//! rests on the checks of the node that sends it.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use tracing::Instrument as _;
use trow_api_oci::ByteStream;
use trow_api_oci::http::request_id;
use trow_raft_types::{Digest, Hasher, NodeId};

use crate::blobs::store::SMALL;

/// Somebody who sends the bytes that were asked for.
pub struct Source {
    /// The node that sends them.
    pub node: NodeId,
    /// The bytes.
    pub body: ByteStream,
    /// They were checked before, or the last of them come only once all are checked.
    pub is_checked: bool,
    /// After an error another source may go on. False where the error can mean that earlier bytes were wrong,
    /// and nobody hashes them here.
    pub may_resume: bool,
}

/// A source that ended before it had sent everything.
pub struct Broken {
    /// The node that sent it.
    pub node: NodeId,
    /// The first byte that is missing.
    pub at: u64,
    /// It sent something before.
    pub gave_bytes: bool,
    /// What happened.
    pub why: String,
}

/// Where the bytes of one blob can be had.
pub trait Sources: Send + 'static {
    /// Opens the next source for the bytes `range`.
    ///
    /// # Errors
    /// Nobody sends them, which ends the body.
    fn open(&mut self, range: Range<u64>) -> impl Future<Output = io::Result<Source>> + Send;

    /// Hears that a source broke off.
    ///
    /// # Errors
    /// No further one is to be tried, which ends the body.
    fn broke_off(&mut self, source: Broken) -> io::Result<()>;

    /// Takes all bytes of a small blob that came from other nodes and has its digest.
    fn keep_small(&mut self, blob: Bytes);
}

/// Reads a range of a blob from `S`.
pub struct ResumingReader<S> {
    sources: S,
    digest: Digest,
    size: u64,
    /// The next byte, and the one after the last.
    at: u64,
    end: u64,
    current: Option<Current>,
    /// Of all bytes so far, when the whole blob is read and others send it.
    hash: Option<Hasher>,
    /// The bytes that went into `hash`, of a small blob.
    whole: Vec<u8>,
    /// The nodes that sent bytes which only `hash` checks.
    senders: Vec<NodeId>,
}

struct Current {
    source: Source,
    /// The byte at which it began.
    begun: u64,
}

impl<S: Sources> ResumingReader<S> {
    /// Of `range` of a blob of `size` bytes.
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
        }
    }

    /// Begins with a source that was opened already.
    pub fn starting_with(mut self, source: Source) -> Self {
        self.current = Some(Current { source, begun: self.at });
        self
    }

    /// The next bytes, `None` after the last.
    ///
    /// # Errors
    /// Nobody sends the rest, or the bytes do not have the digest.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        // An empty blob needs no source.
        while self.at < self.end {
            let mut current = match self.current.take() {
                Some(current) => current,
                None => Current { source: self.sources.open(self.at..self.end).await?, begun: self.at },
            };
            let why = match current.source.body.next().await {
                Some(Ok(bytes)) if bytes.is_empty() => {
                    self.current = Some(current);
                    continue;
                }
                Some(Ok(bytes)) if bytes.len() as u64 <= self.end - self.at => {
                    self.at += bytes.len() as u64;
                    self.check(&current.source, &bytes)?;
                    self.current = Some(current);
                    return Ok(Some(bytes));
                }
                Some(Ok(_)) => "the peer sent more data than requested".to_owned(),
                Some(Err(error)) if !current.source.may_resume => return Err(error),
                Some(Err(error)) => error.to_string(),
                None => "unexpected end of data".to_owned(),
            };
            let (node, at) = (current.source.node, self.at);
            self.sources.broke_off(Broken { node, at, gave_bytes: at > current.begun, why })?;
        }
        Ok(None)
    }

    /// What is left, as a stream. It is read after the request's handler returned, but still on its behalf.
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

    /// Hashes what others send, and refuses the last piece when the whole does not have the digest.
    fn check(&mut self, source: &Source, bytes: &Bytes) -> io::Result<()> {
        let are_first = self.at == bytes.len() as u64;
        if source.is_checked && are_first {
            // Hashing every read of the local disk would cost too much. Should another node go on from here,
            // its part rests on its own checks.
            self.hash = None;
        }
        let Some(hash) = &mut self.hash else { return Ok(()) };
        hash.update(bytes);
        if !source.is_checked && self.senders.last() != Some(&source.node) {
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
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the relayed content does not match the digest",
            ));
        }
        if is_small {
            self.sources.keep_small(std::mem::take(&mut self.whole).into());
        }
        Ok(())
    }
}
