//! Blobs whose files the disk failed to read.
//!
//! A read error says nothing about the bytes, so the file stays where it is. It is read again after a pause
//! (`blobs/removal/recheck.rs`). If that fails too, repair replaces it with another node's replica.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use trow_raft_types::Digest;

use super::{Inner, StoreError};

/// The unreadable blobs of one store. Kept in memory only.
#[derive(Default)]
pub struct Unreadable {
    blobs: Mutex<BTreeMap<Digest, Failure>>,
    errors: AtomicU64,
}

struct Failure {
    since: Instant,
    is_persistent: bool,
}

impl Unreadable {
    /// Returns how long the blob has been unreadable.
    pub fn duration(&self, digest: &Digest) -> Option<Duration> {
        self.blobs().get(digest).map(|failure| failure.since.elapsed())
    }

    /// Whether a read of the blob failed, and no complete read has succeeded since.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.blobs().contains_key(digest)
    }

    /// Whether the blob was still unreadable after a pause. Such a replica counts as missing.
    pub fn is_persistent(&self, digest: &Digest) -> bool {
        self.blobs().get(digest).is_some_and(|failure| failure.is_persistent)
    }

    /// Returns the number of blobs that were still unreadable after a retry.
    pub fn persistent(&self) -> u64 {
        self.blobs().values().filter(|failure| failure.is_persistent).count() as u64
    }

    /// All unreadable blobs.
    pub fn all(&self) -> Vec<Digest> {
        self.blobs().keys().copied().collect()
    }

    /// Returns the number of failed blob reads in this process.
    pub fn errors(&self) -> u64 {
        self.errors.load(Ordering::Relaxed)
    }

    pub(super) fn remove(&self, digest: &Digest) -> bool {
        self.blobs().remove(digest).is_some()
    }

    fn blobs(&self) -> MutexGuard<'_, BTreeMap<Digest, Failure>> {
        self.blobs.lock()
    }
}

/// Records a failed access to a blob's file if the disk caused it, and returns the error.
pub(super) fn record_error(
    inner: &Inner,
    digest: &Digest,
    doing: &'static str,
    err: io::Error,
) -> StoreError {
    // Ext4 and XFS report corrupt metadata as EUCLEAN or EBADMSG.
    if matches!(Errno::from_io_error(&err), Some(Errno::IO | Errno::UCLEAN | Errno::BADMSG)) {
        inner.unreadable.errors.fetch_add(1, Ordering::Relaxed);
        inner.unreadable.blobs().entry(*digest).or_insert_with(|| {
            tracing::warn!(%digest, cause = %err, "failed to read blob file, will retry");
            Failure { since: Instant::now(), is_persistent: false }
        });
    }
    StoreError::io(doing, &inner.layout.blob(digest), err)
}

/// Records that a retry failed, and asks repair for a replacement.
pub(super) fn mark_persistent(inner: &Inner, digest: &Digest) {
    let mut blobs = inner.unreadable.blobs();
    let is_new =
        blobs.get_mut(digest).is_some_and(|failure| !std::mem::replace(&mut failure.is_persistent, true));
    drop(blobs);
    if is_new {
        tracing::error!(%digest, "blob file is still unreadable, requesting a replacement");
        inner.notify_repair(digest);
    }
}

/// Records that the file was read completely, or no longer exists.
pub(super) fn mark_resolved(inner: &Inner, digest: &Digest) {
    if inner.unreadable.remove(digest) {
        inner.notify_repair(digest);
    }
}
