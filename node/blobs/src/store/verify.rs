//! Verifies a whole blob against its digest, at a rate that the caller controls.
//!
//! No lock is held while the file is read, so the blob may be served, replaced or unlinked concurrently.

use std::fs::File;
use std::io::{self, Read as _};
use std::num::NonZeroU64;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};
use trow_raft_types::{Digest, Hasher};

use super::check::open_file;
use super::checksum::ChecksumBuilder;
use super::quarantine::quarantine;
use super::{CHUNK, Inner, SMALL, StoreError, blocking, sidecar, unreadable};

/// See [`Store::verify_paced`](super::Store::verify_paced).
pub(super) async fn verify<F: Future<Output = ()>>(
    inner: Arc<Inner>,
    digest: Digest,
    pace: impl Fn(usize) -> F,
) -> Result<Option<bool>, StoreError> {
    let Some(mut reading) = blocking(move || Verification::open(inner, digest)).await? else {
        return Ok(None);
    };
    loop {
        let read;
        (read, reading) = blocking(move || (reading.next_chunk(), reading)).await;
        match read {
            Ok(bytes @ 1..) => pace(bytes).await,
            end => return blocking(move || reading.finish(end.err())).await.map(Some),
        }
    }
}

/// A verification that has read its file up to `offset`.
struct Verification {
    inner: Arc<Inner>,
    digest: Digest,
    file: File,
    inode: u64,
    offset: u64,
    hasher: Hasher,
    sums: ChecksumBuilder,
}

impl Verification {
    fn open(inner: Arc<Inner>, digest: Digest) -> Result<Option<Verification>, StoreError> {
        let Some((file, metadata)) = open_file(&inner, &digest)? else { return Ok(None) };
        // The page cache would hide the data on disk.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        let (hasher, sums) = (Hasher::new(digest.algorithm()), ChecksumBuilder::default());
        Ok(Some(Verification { inner, digest, file, inode: metadata.ino(), offset: 0, hasher, sums }))
    }

    /// Returns the chunk's length, which is 0 at the end of the file.
    fn next_chunk(&mut self) -> io::Result<usize> {
        let mut chunk = Vec::with_capacity(CHUNK);
        (&self.file).take(CHUNK as u64).read_to_end(&mut chunk)?;
        self.hasher.update(&chunk);
        self.sums.update(&chunk);
        self.offset += chunk.len() as u64;
        // Verification must not evict the data that clients read from the page cache.
        let _ = fadvise(&self.file, 0, NonZeroU64::new(self.offset), Advice::DontNeed);
        Ok(chunk.len())
    }

    /// Returns whether the blob is intact, and quarantines it otherwise. A read error is neither.
    fn finish(self, error: Option<io::Error>) -> Result<bool, StoreError> {
        let (inner, digest) = (&self.inner, &self.digest);
        let computed = self.hasher.finish();
        let why = match error {
            Some(err) => return Err(unreadable::record_error(inner, digest, "read", err)),
            None if computed != *digest => "digest mismatch",
            None => {
                let sums = self.sums.finish();
                let _lock = inner.locks.lock(digest);
                if inner.layout.blob_size(digest).is_some() {
                    if self.offset > SMALL && sidecar::read(inner, digest).as_ref() != Some(&sums) {
                        sidecar::rebuild(inner, digest, &sums)?;
                    }
                    inner.index.set_verified(digest);
                }
                unreadable::mark_resolved(inner, digest);
                return Ok(true);
            }
        };
        quarantine(inner, digest, self.inode, why)?;
        Ok(false)
    }
}
