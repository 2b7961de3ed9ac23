//! Verifies stored blobs when they are opened, and quarantines corrupt ones.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};

use bytes::Bytes;
use trow_raft_types::Digest;

use super::checksum::Checksums;
use super::error::StoreError;
use super::hash::verify_file;
use super::hot_chunks::FileVersion;
use super::quarantine::quarantine_locked;
use super::{Inner, PersistedBlob, SMALL, nonblocking, sidecar, unreadable};

/// The maximum number of bytes read and verified on the async thread when a blob is opened.
const INLINE_MAX: u64 = 16 << 10;

/// A blob that is open for reading.
pub(super) enum Opened {
    /// The verified content of a small blob.
    Small(Bytes),
    /// The file of a larger blob. Readers verify each chunk.
    Chunked(File, FileVersion, Checksums),
}

impl Opened {
    fn size(&self) -> u64 {
        match self {
            Opened::Small(bytes) => bytes.len() as u64,
            Opened::Chunked(_, _, sums) => sums.length(),
        }
    }
}

/// Opens a blob for reading, or returns `None` if it is missing or corrupt. The caller holds the digest's lock.
/// Blocks.
///
/// A large blob needs only a valid sidecar and the right length. Without a valid sidecar, the whole blob is
/// verified and the sidecar is rebuilt.
pub(super) fn open_locked(inner: &Inner, digest: &Digest) -> Result<Option<Opened>, StoreError> {
    let Some((file, metadata)) = open_file(inner, digest)? else { return Ok(None) };
    let damaged = |why| quarantine_locked(inner, digest, metadata.ino(), why).map(|()| None);
    let version = FileVersion::of(&metadata);
    let verified = if metadata.len() <= SMALL {
        read_small(&file, metadata.len(), digest).map(|bytes| bytes.map(Opened::Small))
    } else if let Some(sums) = sidecar::read(inner, digest) {
        let is_whole = sums.length() == metadata.len();
        return if is_whole {
            Ok(Some(Opened::Chunked(file, version, sums)))
        } else {
            damaged("size mismatch")
        };
    } else {
        tracing::info!(%digest, "blob checksums missing or invalid, verifying the whole blob");
        verify_file(&file, digest).map(|sums| sums.map(|sums| Opened::Chunked(file, version, sums)))
    };
    match verified {
        Ok(Some(opened)) => {
            if let Opened::Chunked(_, _, sums) = &opened {
                sidecar::rebuild(inner, digest, sums)?;
                inner.index.set_verified(digest);
            }
            unreadable::mark_resolved(inner, digest);
            Ok(Some(opened))
        }
        Ok(None) => damaged("digest mismatch"),
        Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => damaged("the file is truncated"),
        Err(err) => Err(unreadable::record_error(inner, digest, "read", err)),
    }
}

/// Like [`open_locked`], but succeeds only if the blob is intact and the kernel has the needed data cached. It
/// needs no lock, because all files of one digest are identical.
pub(super) fn open_nonblocking(inner: &Inner, digest: &Digest) -> Option<Opened> {
    let file = nonblocking::open(&inner.layout.blob(digest))?;
    let metadata = file.metadata().ok()?;
    let (len, version) = (metadata.len(), FileVersion::of(&metadata));
    let read = |file: &File, len: u64| {
        let mut bytes = vec![0; (len <= INLINE_MAX).then_some(len as usize)?];
        nonblocking::read(file, &mut bytes, 0).map(|()| bytes)
    };
    if len <= SMALL {
        let bytes = read(&file, len).filter(|bytes| Digest::of(digest.algorithm(), bytes) == *digest);
        return bytes.map(|bytes| Opened::Small(bytes.into()));
    }
    let sidecar = read(&nonblocking::open(&inner.layout.sidecar(digest))?, Checksums::encoded_len(len))?;
    let sums = Checksums::decode(&sidecar).filter(|sums| sums.length() == len)?;
    Some(Opened::Chunked(file, version, sums))
}

/// Reads the `len` bytes of a file, or returns `None` if they do not match the digest.
fn read_small(file: &File, len: u64, digest: &Digest) -> io::Result<Option<Bytes>> {
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok((Digest::of(digest.algorithm(), &bytes) == *digest).then(|| bytes.into()))
}

/// Acknowledges a stored blob if it can be opened. Blocks.
pub(super) fn confirm(inner: &Inner, digest: &Digest) -> Result<Option<PersistedBlob>, StoreError> {
    let _lock = inner.locks.lock(digest);
    let Some(opened) = open_locked(inner, digest)? else { return Ok(None) };
    // Opening a large blob reads none of its data, but other nodes delete their replicas based on a confirmation.
    if inner.unreadable.contains(digest) {
        return Err(StoreError::io("read", &inner.layout.blob(digest), rustix::io::Errno::IO.into()));
    }
    Ok(Some(PersistedBlob { size: opened.size(), generation: inner.ledger.acknowledge(digest) }))
}

pub(super) fn open_file(
    inner: &Inner,
    digest: &Digest,
) -> Result<Option<(File, std::fs::Metadata)>, StoreError> {
    let path = inner.layout.blob(digest);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(unreadable::record_error(inner, digest, "open", err)),
    };
    let metadata = file.metadata().map_err(|err| unreadable::record_error(inner, digest, "stat", err))?;
    Ok(Some((file, metadata)))
}
