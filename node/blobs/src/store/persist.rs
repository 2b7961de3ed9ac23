//! Turns a verified staged file into a blob.
//!
//! Durability depends on the order of the steps: fsync the data, fsync the sidecar, rename, fsync the directory.
//! Only then is the blob acknowledged. A crash between two steps leaves a complete blob or none. A small blob
//! has no sidecar, which halves its fsyncs: it is read whole and verified against its digest.

use std::fs::{self, File};
use std::path::Path;
use std::time::SystemTime;

use parking_lot::MutexGuard;
use trow_raft_types::clock::millis;
use trow_raft_types::{Digest, Evidence, Generation, NodeId, RepoName, Variant};

use super::checksum::Checksums;
use super::error::StoreError;
use super::layout::bucket;
use super::{Inner, SMALL, sidecar, sync};

/// A blob that is verified, durable and acknowledged on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PersistedBlob {
    /// Its size in bytes.
    pub size: u64,
    /// The generation in which it was acknowledged.
    pub generation: Generation,
}

impl PersistedBlob {
    /// Returns the evidence for the blob. `node` is the node that owns this store.
    pub fn evidence(self, node: NodeId) -> Evidence {
        Evidence { node, generation: self.generation }
    }
}

/// Installs a staged file as a blob and acknowledges it. Blocks.
pub(super) fn persist(
    inner: &Inner,
    staged: &Path,
    file: &File,
    digest: &Digest,
    sums: &Checksums,
) -> Result<PersistedBlob, StoreError> {
    let _lock = install(inner, staged, file, digest, sums)?;
    Ok(PersistedBlob { size: sums.length(), generation: inner.ledger.acknowledge(digest) })
}

/// Installs a staged file as a cached blob, without acknowledging it, and returns its size. Blocks.
///
/// The file is as durable as a persisted one, because it may be acknowledged later without further checks.
/// Readers do not wait for this: they receive their last byte as soon as the digest is verified.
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

/// Durably renames a staged file into place, and returns the digest's lock.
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
    // Replace an existing file even if it looks intact, because this data has just been verified.
    let before = inner.layout.blob_size(digest);
    fs::rename(staged, &path).map_err(|err| StoreError::io("move a staged file to", &path, err))?;
    inner.bytes.changed(digest, before, Some(sums.length()));
    if !inner.planted.is(Variant::SkipFsyncBlobDirectory) {
        sync::directory(&dir)?;
    }
    inner.unreadable.remove(digest);
    inner.changes.touch_blob(digest);
    // Without an index row, the file's modification time is used, which is correct for a new small blob.
    if before.is_some() || sums.length() > SMALL {
        inner.index.set_verified(digest);
    }
    Ok(lock)
}
