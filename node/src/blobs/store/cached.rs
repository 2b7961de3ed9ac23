//! Which blobs here are only cached, when each was last read, and which upstream it came from.
//!
//! A cached blob was fetched from another registry and promised to nobody. So it may be evicted, the least recently read
//! first, and removal leaves it alone. The list is in memory, about 200 bytes for each blob, so that a read need not
//! write. The index on disk follows with a delay of minutes.
//!
//! Invariant: a blob is in the list only while its file exists, since both change under the digest's lock. But a blob in
//! the list may have become durable since: the agreed state says so.

mod rows;

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use trow_raft_types::{Digest, RepoName};

use super::error::StoreError;
use super::index::{Index, millis};
use super::layout::Layout;
use super::locks::Locks;
use rows::{Row, Rows};

/// By how much the time of an access in the index may be out of date, in milliseconds.
const INDEX_DELAY: u64 = 5 * 60 * 1000;
/// With more cached blobs than this, [`CachedBlobs::least`] looks at all of them only every [`LEAST_EVERY`].
const LEAST_COUNT: u64 = 10_000;
const LEAST_EVERY: Duration = Duration::from_secs(10);

/// How much is cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CachedTotals {
    /// Number of blobs.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// A cached blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedBlob {
    /// Its digest.
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
    /// When it was last read, in ms since 1970.
    pub accessed: u64,
}

/// The cached blobs of this store.
pub struct CachedBlobs {
    rows: Mutex<Rows>,
    is_complete: AtomicBool,
    /// What [`CachedBlobs::least`] found last, and when.
    least: Mutex<Option<(Instant, u64, Vec<u64>)>>,
    index: Arc<Index>,
    layout: Arc<Layout>,
    locks: Arc<Locks>,
}

impl CachedBlobs {
    /// The list is empty at first. It is complete only if the store is empty too.
    pub(super) fn new(
        is_empty: bool,
        index: Arc<Index>,
        layout: Arc<Layout>,
        locks: Arc<Locks>,
    ) -> CachedBlobs {
        let is_complete = AtomicBool::new(is_empty);
        CachedBlobs { rows: Mutex::default(), is_complete, least: Mutex::default(), index, layout, locks }
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds what the index knows. Blobs that were added since the start stay as they are. Blocks.
    pub(super) fn load(&self) {
        for (digest, accessed) in self.index.cached() {
            let _lock = self.locks.lock(&digest);
            match self.layout.blob_size(&digest) {
                Some(_) if self.contains(&digest) => {}
                Some(size) => {
                    let origin = self.index.origin(&digest);
                    self.rows().put(digest, Row { size, accessed, indexed: accessed, origin });
                }
                None => {
                    self.index.remove_cached(&digest);
                    self.index.remove(&digest);
                }
            }
        }
        if self.index.is_complete() {
            self.set_complete();
        }
    }

    /// Adds a blob. Its file exists, and the caller holds the digest's lock.
    pub(super) fn add(&self, digest: &Digest, size: u64, accessed: u64, origin: Option<RepoName>) {
        if let Some(origin) = &origin {
            self.index.set_origin(digest, origin);
        }
        self.rows().put(*digest, Row { size, accessed, indexed: accessed, origin });
        self.index.set_cached(digest, accessed);
    }

    /// Removes a blob from the list, but not its file. The caller holds the digest's lock.
    pub(super) fn remove(&self, digest: &Digest) {
        if self.rows().remove(digest) {
            self.index.remove_cached(digest);
        }
    }

    /// Whether the blob is in the list.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.rows().get(digest).is_some()
    }

    /// Notes that a blob was read, if it is a cached one.
    pub fn touch(&self, digest: &Digest) {
        let now = millis(SystemTime::now());
        let is_due = self.rows().touch(digest, now, INDEX_DELAY);
        if is_due {
            self.index.set_cached(digest, now);
        }
    }

    /// How much is cached.
    pub fn totals(&self) -> CachedTotals {
        self.rows().totals()
    }

    /// How many blobs are cached, and the `max` least numbers of their digests, in order. With many blobs the answer may
    /// be some seconds old.
    pub fn least(&self, max: usize) -> (u64, Vec<u64>) {
        let mut last = self.least.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, count, numbers)) = &*last
            && *count > LEAST_COUNT
            && at.elapsed() < LEAST_EVERY
        {
            return (*count, numbers.clone());
        }
        let (count, numbers) = self.rows().least(max);
        *last = Some((Instant::now(), count, numbers.clone()));
        (count, numbers)
    }

    /// Up to `count` blobs that `filter` accepts, the least recently read first.
    pub fn oldest(&self, count: usize, filter: impl Fn(&CachedBlob) -> bool) -> Vec<CachedBlob> {
        self.rows().oldest(count, filter)
    }

    /// How many bytes came from each repository of an upstream. Blobs of unknown origin are left out.
    pub fn bytes_by_origin(&self) -> Vec<(RepoName, u64)> {
        self.rows().bytes_by_origin()
    }

    /// All cached blobs, unordered.
    pub fn all(&self) -> Vec<Digest> {
        self.rows().digests()
    }

    /// When a cached blob was last read, in ms since 1970.
    pub fn accessed(&self, digest: &Digest) -> Option<u64> {
        self.rows().get(digest).map(|row| row.accessed)
    }

    /// The upstream's repository that the bytes of a blob came from, if that is known. The blob may have become durable
    /// since.
    pub fn origin(&self, digest: &Digest) -> Option<RepoName> {
        if let Some(row) = self.rows().get(digest) {
            return row.origin.clone();
        }
        self.layout.blob_size(digest).and_then(|_| self.index.origin(digest))
    }

    /// Sets the origin of a blob that is here; one that came from several upstreams has the last. Blocks.
    pub fn set_origin(&self, digest: &Digest, origin: RepoName) {
        let _lock = self.locks.lock(digest);
        if self.layout.blob_size(digest).is_some() {
            self.index.set_origin(digest, &origin);
            if let Some(row) = self.rows().get_mut(digest) {
                row.origin = Some(origin);
            }
        }
    }

    /// Loses the origin of a blob, as when the index is lost.
    #[cfg(test)]
    pub fn lose_origin(&self, digest: &Digest) {
        self.index.remove(digest);
        if let Some(row) = self.rows().get_mut(digest) {
            row.origin = None;
        }
    }

    /// Removes a blob that is, or may be, a pushed one. Its file stays, and repair and removal look after it. Blocks.
    pub fn unmark(&self, digest: &Digest) {
        let _lock = self.locks.lock(digest);
        self.remove(digest);
    }

    /// Whether no cached blob is missing in the list. If the index was lost or not closed, some may be. Then removal must
    /// leave alone what the state does not know, until [`CachedBlobs::set_complete`].
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Says that no cached blob is missing.
    pub fn set_complete(&self) {
        self.is_complete.store(true, Ordering::Release);
    }

    /// Adds a blob that is here but missing in the list, as if it was last read when it was written. True if it was
    /// missing. Blocks.
    ///
    /// # Errors
    /// The file cannot be looked at.
    pub fn recover(&self, digest: &Digest) -> Result<bool, StoreError> {
        let _lock = self.locks.lock(digest);
        let path = self.layout.blob(digest);
        let metadata = match fs::metadata(&path) {
            Ok(metadata) => metadata,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            Err(err) => return Err(StoreError::io("stat", &path, err)),
        };
        if self.contains(digest) {
            return Ok(false);
        }
        let written = metadata.modified().map_or_else(|_| millis(SystemTime::now()), millis);
        self.add(digest, metadata.len(), written, self.index.origin(digest));
        Ok(true)
    }
}
