//! How a verified staged file becomes a blob.
//!
//! The order of the steps makes it durable: fsync of the bytes, fsync of the sidecar, rename, fsync of the directory. Only
//! then is the blob acknowledged. A crash between two steps leaves a whole blob or none. A small blob has no sidecar,
//! which halves its fsyncs: it is read whole and checked against its digest.

use std::fs::{self, File};
use std::path::Path;
use std::sync::MutexGuard;
use std::time::SystemTime;

use trow_raft_types::{Digest, Evidence, Generation, NodeId, RepoName, Variant};

use super::checksum::Checksums;
use super::error::StoreError;
use super::index::millis;
use super::layout::bucket;
use super::{Inner, SMALL, sidecar, sync};

/// A blob that is verified and durable here, and acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Its size in bytes.
    pub size: u64,
    /// The generation in which it was acknowledged.
    pub generation: Generation,
}

impl Held {
    /// The evidence for it; `node` is the one that has this store.
    pub fn evidence(self, node: NodeId) -> Evidence {
        Evidence { node, generation: self.generation }
    }
}

/// Makes a staged file a held blob and acknowledges it. Blocks.
pub(super) fn hold(
    inner: &Inner,
    staged: &Path,
    file: &File,
    digest: &Digest,
    sums: &Checksums,
) -> Result<Held, StoreError> {
    let _lock = install(inner, staged, file, digest, sums)?;
    Ok(Held { size: sums.length(), generation: inner.ledger.acknowledge(digest) })
}

/// Makes a staged file a cached blob, which is promised to nobody; its size. Blocks.
///
/// The file is as durable as a held one, since it may be acknowledged later without another look at how it came here.
/// Readers do not wait for that: they have their last byte as soon as the digest is verified.
pub(super) fn cache(
    inner: &Inner,
    staged: &Path,
    file: &File,
    digest: &Digest,
    sums: &Checksums,
    origin: Option<RepoName>,
) -> Result<u64, StoreError> {
    let _lock = install(inner, staged, file, digest, sums)?;
    inner.cached.add(digest, sums.length(), millis(SystemTime::now()), origin);
    Ok(sums.length())
}

/// Durably puts a staged file in the place of the blob's; returns the digest's lock.
fn install<'a>(
    inner: &'a Inner,
    staged: &Path,
    file: &File,
    digest: &Digest,
    sums: &Checksums,
) -> Result<MutexGuard<'a, ()>, StoreError> {
    if !inner.planted.is(Variant::SkipFsyncBlobFile) {
        sync::file(file, staged);
    }
    let lock = inner.locks.lock(digest);
    if sums.length() > SMALL {
        sidecar::write(inner, digest, sums)?;
    }
    let path = inner.layout.blob(digest);
    let dir = inner.layout.blob_dir(digest.algorithm(), bucket(digest));
    inner.dirs.ensure(inner.layout.root(), &dir)?;
    // An older file is replaced even if it looks good, since these bytes were verified just now.
    let before = inner.layout.blob_size(digest);
    fs::rename(staged, &path).map_err(|err| StoreError::io("move a staged file to", &path, err))?;
    inner.bytes.changed(digest, before, Some(sums.length()));
    if !inner.planted.is(Variant::SkipFsyncBlobDirectory) {
        sync::directory(&dir)?;
    }
    inner.unreadable.remove(digest);
    inner.changes.touch_blob(digest);
    // Without a row in the index the file's own time counts, which for a new small blob is now.
    if before.is_some() || sums.length() > SMALL {
        inner.index.set_verified(digest);
    }
    Ok(lock)
}
