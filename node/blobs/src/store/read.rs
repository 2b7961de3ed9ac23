//! Reads blobs, verifying each chunk before it is returned.
//!
//! A chunk in the page cache is read by the task that sends it. This saves two thread switches, and the data is
//! still in the CPU cache when it is verified and sent. Only a read that would block moves to another thread.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use rustix::fs::{Advice, fadvise};
use trow_api_oci::ByteStream;
use trow_raft_types::Digest;

use super::buffer::{self, Buffer};
use super::check::{Opened, open_locked, open_nonblocking};
use super::checksum::Checksums;
use super::copies::CopyFile;
use super::error::ReadError;
use super::hot_chunks::{self, FileVersion};
use super::quarantine::quarantine;
use super::{CHUNK, Inner, blocking, nonblocking, page_cache, unreadable};

/// The read-ahead after a read has blocked, in bytes.
const READ_AHEAD: u64 = 2 << 20;
/// The number of chunks after which a download yields to other tasks.
const YIELD_INTERVAL: u64 = 8;
/// The step, in bytes, in which a read for replication releases the page cache.
const RELEASE_STEP: u64 = 16 << 20;

/// The content of a blob or of a range, in pieces of at most [`CHUNK`] bytes.
///
/// A corrupt chunk yields an error instead of its data, and ends the stream.
pub struct BlobBody {
    chunks: BoxStream<'static, Result<Bytes, ReadError>>,
}

impl BlobBody {
    /// Converts the errors to I/O errors.
    pub fn into_byte_stream(self) -> ByteStream {
        Box::pin(self.map(|item| item.map_err(io::Error::other)))
    }
}

impl Stream for BlobBody {
    type Item = Result<Bytes, ReadError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.as_mut().poll_next(cx)
    }
}

/// The purpose of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A client's pull, which other pulls may follow.
    Pull,
    /// Replication to another node. Data read from disk for it is not kept in the page cache.
    Replication,
    /// Like replication, but the page cache is bypassed from the start.
    Scrub,
}

/// Opens `range` of a blob, clamped to its size, or the whole blob.
pub(super) async fn open(
    inner: Arc<Inner>,
    digest: Digest,
    range: Option<Range<u64>>,
    purpose: Purpose,
) -> Result<BlobBody, ReadError> {
    let opened = match open_nonblocking(&inner, &digest) {
        Some(opened) => opened,
        None => {
            let inner = Arc::clone(&inner);
            let open = move || {
                let _lock = inner.locks.lock(&digest);
                open_locked(&inner, &digest)
            };
            blocking(open).await?.ok_or(ReadError::NotFound)?
        }
    };
    let cut = |size: u64| {
        let Range { start, end } = range.unwrap_or(0..size);
        start.min(size)..end.max(start).min(size)
    };
    let chunks = match opened {
        Opened::Small(bytes) => {
            let range = cut(bytes.len() as u64);
            let part = bytes.slice(range.start as usize..range.end as usize);
            stream::iter((!part.is_empty()).then_some(Ok(part))).boxed()
        }
        Opened::Chunked(file, version, sums) => {
            let range = cut(sums.length());
            let (sums, was_cold) = (Arc::new(sums), AtomicBool::new(false));
            let blob = OpenBlob { inner, digest, file, version, sums, purpose, was_cold, copy: None };
            stream::try_unfold((Arc::new(blob), range), next).boxed()
        }
    };
    Ok(BlobBody { chunks })
}

/// Opens `range` of a copy in the read cache. A copy that cannot be opened is deleted.
pub(super) async fn open_copy(
    inner: Arc<Inner>,
    copy: Arc<CopyFile>,
    sums: Arc<Checksums>,
    range: Range<u64>,
    purpose: Purpose,
) -> Option<BlobBody> {
    let file = match nonblocking::open(&copy.path).filter(|_| purpose == Purpose::Pull) {
        Some(file) => file,
        None => {
            let (inner, copy) = (Arc::clone(&inner), Arc::clone(&copy));
            blocking(move || open_copy_file(&inner, &copy, purpose)).await?
        }
    };
    let (version, was_cold) = (FileVersion::of(&file.metadata().ok()?), AtomicBool::new(false));
    let range = range.start..range.end.min(copy.size);
    let blob =
        OpenBlob { inner, digest: copy.digest, file, version, sums, purpose, was_cold, copy: Some(copy) };
    Some(BlobBody { chunks: stream::try_unfold((Arc::new(blob), range), next).boxed() })
}

fn open_copy_file(inner: &Inner, copy: &Arc<CopyFile>, purpose: Purpose) -> Option<File> {
    let file = File::open(&copy.path)
        .inspect_err(|err| inner.copies.discard_corrupt(copy, &err.to_string()))
        .ok()?;
    if purpose == Purpose::Scrub {
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
    }
    Some(file)
}

/// Reads a small blob of `size` bytes and caches it in memory. Blocks.
pub(super) fn small(inner: &Inner, digest: &Digest, size: u64) -> Result<Bytes, ReadError> {
    let _lock = inner.locks.lock(digest);
    match open_locked(inner, digest)? {
        Some(Opened::Small(bytes)) if size > 0 && bytes.len() as u64 == size => {
            inner.small.put_verified(digest, bytes.clone());
            Ok(bytes)
        }
        _ => Err(ReadError::NotFound),
    }
}

/// An open blob and its remaining range.
type Reading = (Arc<OpenBlob>, Range<u64>);

/// Returns the next chunk, or the requested part of it.
async fn next((blob, left): Reading) -> Result<Option<(Bytes, Reading)>, ReadError> {
    if left.is_empty() {
        return Ok(None);
    }
    let number = left.start / CHUNK as u64;
    if number.is_multiple_of(YIELD_INTERVAL) && number > 0 {
        tokio::task::yield_now().await;
    }
    let chunk = blob.chunk_range(number);
    let wanted = (left.start - chunk.start) as usize..(left.end.min(chunk.end) - chunk.start) as usize;
    let part = match blob.hot_chunk(number) {
        Some(bytes) => bytes.slice(wanted),
        None => {
            let part = from_file(&blob, number, left.end).await?.slice(wanted);
            // A small piece frees the buffer immediately, at the cost of reading the chunk again for the next one.
            match buffer::piece_max() {
                CHUNK => part,
                max => Bytes::copy_from_slice(&part[..max.min(part.len())]),
            }
        }
    };
    let at = left.start + part.len() as u64;
    Ok(Some((part, (blob, at..left.end))))
}

/// Reads and verifies chunk `number`. `until` is the end of the requested range.
async fn from_file(blob: &Arc<OpenBlob>, number: u64, until: u64) -> Result<Bytes, ReadError> {
    let chunk = blob.chunk_range(number);
    let buffer = match blob.read_nonblocking(number) {
        Some(buffer) => buffer,
        None => {
            let blob = Arc::clone(blob);
            blocking(move || blob.read(number, until)).await?
        }
    };
    if chunk.end.is_multiple_of(RELEASE_STEP)
        && blob.purpose != Purpose::Pull
        && blob.was_cold.load(Ordering::Relaxed)
    {
        let blob = Arc::clone(blob);
        blocking(move || page_cache::release(&blob.file, chunk.end - RELEASE_STEP..chunk.end)).await;
    }
    if blob.may_be_hot() {
        blob.inner.hot_chunks.offer((blob.digest, number), &blob.file, blob.version, buffer.as_ref());
    }
    Ok(buffer.into_bytes())
}

struct OpenBlob {
    inner: Arc<Inner>,
    digest: Digest,
    file: File,
    version: FileVersion,
    sums: Arc<Checksums>,
    /// Set if the file belongs to the read cache.
    copy: Option<Arc<CopyFile>>,
    purpose: Purpose,
    /// Whether a read has blocked. It stays set, because later chunks may be cached only due to read-ahead.
    ///
    /// If the disk is always ahead of the reader, this is never set, and the blob stays in the page cache.
    was_cold: AtomicBool,
}

impl OpenBlob {
    fn chunk_range(&self, chunk: u64) -> Range<u64> {
        let start = chunk * CHUNK as u64;
        start..(start + CHUNK as u64).min(self.sums.length())
    }

    fn may_be_hot(&self) -> bool {
        self.purpose == Purpose::Pull && self.sums.length() <= hot_chunks::BLOB_SIZE_MAX
    }

    fn hot_chunk(&self, number: u64) -> Option<Bytes> {
        self.may_be_hot().then(|| self.inner.hot_chunks.get((self.digest, number), self.version))?
    }

    /// Returns chunk `number` if it can be read without blocking and is intact. [`OpenBlob::read`] handles the rest.
    fn read_nonblocking(&self, number: u64) -> Option<Buffer> {
        let Range { start, end } = self.chunk_range(number);
        let mut buffer = Buffer::take((end - start) as usize);
        nonblocking::read(&self.file, buffer.as_mut(), start)?;
        self.sums.matches(number, buffer.as_ref()).then_some(buffer)
    }

    /// Reads and verifies chunk `number`. `until` is the end of the requested range. Blocks.
    fn read(&self, number: u64, until: u64) -> Result<Buffer, ReadError> {
        let Range { start, end } = self.chunk_range(number);
        self.was_cold.store(true, Ordering::Relaxed);
        if let Some(ahead) = NonZeroU64::new(until.saturating_sub(end).min(READ_AHEAD)) {
            let _ = fadvise(&self.file, end, Some(ahead), Advice::WillNeed);
        }
        let mut buffer = Buffer::take((end - start) as usize);
        match self.file.read_exact_at(buffer.as_mut(), start) {
            Ok(()) if self.sums.matches(number, buffer.as_ref()) => Ok(buffer),
            Ok(()) => Err(self.on_corrupt(start, "chunk checksum mismatch")),
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => {
                Err(self.on_corrupt(start, "the file is truncated"))
            }
            Err(err) if self.copy.is_some() => Err(self.on_corrupt(start, &err.to_string())),
            Err(err) => Err(unreadable::record_error(&self.inner, &self.digest, "read", err).into()),
        }
    }

    /// Quarantines a blob or deletes a copy, and returns the error for the reader.
    fn on_corrupt(&self, offset: u64, why: &str) -> ReadError {
        if let Some(copy) = &self.copy {
            self.inner.copies.discard_corrupt(copy, why);
            return ReadError::NotFound;
        }
        match quarantine(&self.inner, &self.digest, self.version.inode(), why) {
            Ok(()) => ReadError::Corrupt { digest: self.digest, offset },
            Err(err) => ReadError::Store(err),
        }
    }
}
