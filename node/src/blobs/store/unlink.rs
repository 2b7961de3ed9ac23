//! Removing the files of a blob.

use std::fs;
use std::sync::atomic::Ordering;

use trow_raft::Digest;

use super::error::StoreError;
use super::{Acknowledged, Inner};

/// Unlinks a blob if `decide` says so. It is asked under the digest's lock, so nobody can acknowledge the blob meanwhile.
/// True if the blob was here and is gone. Blocks.
pub(super) fn unlink(
    inner: &Inner,
    digest: &Digest,
    decide: impl FnOnce(Acknowledged) -> bool,
) -> Result<bool, StoreError> {
    let _lock = inner.locks.lock(digest);
    if inner.keeps_everything.load(Ordering::Relaxed) || !decide(inner.ledger.acknowledged(digest)) {
        return Ok(false);
    }
    let Some(size) = inner.layout.blob_size(digest) else { return Ok(false) };
    let path = inner.layout.blob(digest);
    fs::remove_file(&path).map_err(|err| StoreError::io("unlink", &path, err))?;
    forget(inner, digest, size);
    Ok(true)
}

/// Removes all that belongs to a blob whose file is gone. It was counted with `size` bytes. The caller holds the
/// digest's lock.
pub(super) fn forget(inner: &Inner, digest: &Digest, size: u64) {
    // After a crash right before this the sidecar stays, which does no harm: it is right for any file of that digest.
    let _ = fs::remove_file(inner.layout.sidecar(digest));
    inner.bytes.changed(digest, Some(size), None);
    inner.small.remove(digest);
    inner.hot_chunks.remove(digest);
    inner.index.remove(digest);
    inner.cached.remove(digest);
    inner.changes.note_blob(digest);
}
