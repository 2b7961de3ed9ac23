//! Tracks the blobs that are only cached, with their last access time and upstream repository.
//!
//! A cached blob was fetched from an upstream registry, and the cluster does not rely on it. It may be evicted
//! in LRU order, and removal ignores it. The list is kept in memory, about 200 bytes per blob, so that reads
//! need no writes. The index on disk lags by minutes.
//!
//! Invariant: a blob is listed only while its file exists, because both change under the digest's lock. A listed
//! blob may have become durable since, which only the metadata shows.

mod rows;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use trow_raft_consensus::Changes;
use trow_raft_types::clock::millis;
use trow_raft_types::{Digest, RepoName};

use super::error::StoreError;
use super::index::Index;
use super::layout::Layout;
use super::locks::Locks;
use rows::{Row, Rows};

/// The maximum staleness of an access time in the index, in milliseconds.
const INDEX_DELAY: u64 = 5 * 60 * 1000;
/// Above this many cached blobs, [`CachedBlobs::digest_sample`] is recomputed only every [`SAMPLE_TTL`].
const SAMPLE_CACHE_THRESHOLD: u64 = 10_000;
const SAMPLE_TTL: Duration = Duration::from_secs(10);

/// The number and total size of the cached blobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CachedTotals {
    /// Number of blobs.
    pub blobs: u64,
    /// Total size in bytes.
    pub bytes: u64,
}

/// A cached blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedBlob {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    /// The last access time, in milliseconds since the Unix epoch.
    pub accessed: u64,
}

/// The cached blobs of this store.
pub struct CachedBlobs {
    rows: Mutex<Rows>,
    is_complete: AtomicBool,
    /// The last result of [`CachedBlobs::digest_sample`], and its time.
    last_sample: Mutex<Option<(Instant, u64, Vec<u64>)>>,
    index: Arc<Index>,
    layout: Arc<Layout>,
    locks: Arc<Locks>,
    /// The store's feed of file changes. A new origin is a change too, because the replica counts depend on it.
    changes: Arc<Changes>,
}

impl CachedBlobs {
    /// Creates an empty list, which is complete only if the store is empty too.
    pub(super) fn new(
        is_empty: bool,
        index: Arc<Index>,
        layout: Arc<Layout>,
        locks: Arc<Locks>,
        changes: Arc<Changes>,
    ) -> CachedBlobs {
        let is_complete = AtomicBool::new(is_empty);
        CachedBlobs {
            rows: Mutex::default(),
            is_complete,
            last_sample: Mutex::default(),
            index,
            layout,
            locks,
            changes,
        }
    }

    /// Loads the entries of the index, keeping the blobs that were added since startup. Blocks.
    pub(super) fn load(&self) {
        for (digest, accessed) in self.index.cached() {
            let _lock = self.locks.lock(&digest);
            match self.layout.blob_size(&digest) {
                Some(_) if self.contains(&digest) => {}
                Some(size) => {
                    let origin = self.index.origin(&digest);
                    self.rows.lock().put(digest, Row { size, accessed, indexed: accessed, origin });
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
        self.rows.lock().put(*digest, Row { size, accessed, indexed: accessed, origin });
        self.index.set_cached(digest, accessed);
        self.changes.touch_blob(digest);
    }

    /// Removes a blob from the list, but not its file. The caller holds the digest's lock.
    pub(super) fn remove(&self, digest: &Digest) {
        if self.rows.lock().remove(digest) {
            self.index.remove_cached(digest);
        }
    }

    /// Whether the blob is in the list.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.rows.lock().get(digest).is_some()
    }

    /// Records an access to the blob, if it is cached.
    pub fn touch(&self, digest: &Digest) {
        let now = millis(SystemTime::now());
        let is_due = self.rows.lock().touch(digest, now, INDEX_DELAY);
        if is_due {
            self.index.set_cached(digest, now);
        }
    }

    /// Returns the number and total size of the cached blobs.
    pub fn totals(&self) -> CachedTotals {
        self.rows.lock().totals()
    }

    /// Returns the number of cached blobs and their `max` lowest digest prefixes, in order. With many blobs, the
    /// result may be several seconds old.
    pub fn digest_sample(&self, max: usize) -> (u64, Vec<u64>) {
        let mut last = self.last_sample.lock();
        if let Some((at, count, numbers)) = &*last
            && *count > SAMPLE_CACHE_THRESHOLD
            && at.elapsed() < SAMPLE_TTL
        {
            return (*count, numbers.clone());
        }
        let (count, numbers) = self.rows.lock().digest_sample(max);
        *last = Some((Instant::now(), count, numbers.clone()));
        (count, numbers)
    }

    /// Returns up to `count` blobs that match `filter`, least recently read first.
    pub fn oldest(&self, count: usize, filter: impl Fn(&CachedBlob) -> bool) -> Vec<CachedBlob> {
        self.rows.lock().oldest(count, filter)
    }

    /// Returns the cached bytes per upstream repository, excluding blobs of unknown origin.
    pub fn bytes_by_origin(&self) -> Vec<(RepoName, u64)> {
        self.rows.lock().bytes_by_origin()
    }

    /// Returns all cached blobs, in no particular order.
    pub fn all(&self) -> Vec<Digest> {
        self.rows.lock().digests()
    }

    /// Returns the last access time of a cached blob, in milliseconds since the Unix epoch.
    pub fn accessed(&self, digest: &Digest) -> Option<u64> {
        self.rows.lock().get(digest).map(|row| row.accessed)
    }

    /// Returns the upstream repository that a blob came from, if known. The blob may have become durable since.
    pub fn origin(&self, digest: &Digest) -> Option<RepoName> {
        if let Some(row) = self.rows.lock().get(digest) {
            return row.origin.clone();
        }
        self.layout.blob_size(digest).and_then(|_| self.index.origin(digest))
    }

    /// Sets the origin of a stored blob. A blob fetched from several upstreams keeps the latest. Blocks.
    pub fn set_origin(&self, digest: &Digest, origin: RepoName) {
        let _lock = self.locks.lock(digest);
        if self.layout.blob_size(digest).is_some() {
            self.index.set_origin(digest, &origin);
            if let Some(row) = self.rows.lock().get_mut(digest) {
                row.origin = Some(origin);
            }
            self.changes.touch_blob(digest);
        }
    }

    /// Returns whether `repo` was added with [`Self::add_extra_origin`] since the blob was stored.
    pub fn has_extra_origin(&self, digest: &Digest, repo: &RepoName) -> bool {
        self.index.has_extra_origin(digest, repo)
    }

    /// Records that the upstream of `repo` has also served a stored blob.
    pub fn add_extra_origin(&self, digest: &Digest, repo: &RepoName) {
        self.index.add_extra_origin(digest, repo);
    }

    /// Discards the origin of a blob, to simulate a lost index.
    pub fn lose_origin(&self, digest: &Digest) {
        self.index.remove(digest);
        if let Some(row) = self.rows.lock().get_mut(digest) {
            row.origin = None;
        }
    }

    /// Unlists a blob that was or may have been pushed. Its file is kept for repair and removal to manage. Blocks.
    pub fn unmark(&self, digest: &Digest) {
        let _lock = self.locks.lock(digest);
        self.remove(digest);
    }

    /// Returns whether the list contains every cached blob. It may not if the index was lost or not closed cleanly.
    /// Removal must then keep the files that the metadata does not list, until [`CachedBlobs::set_complete`].
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Marks the list as complete.
    pub fn set_complete(&self) {
        self.is_complete.store(true, Ordering::Release);
    }

    /// Adds a stored blob that is missing from the list, with its modification time as the access time. Returns
    /// whether it was missing. Blocks.
    ///
    /// # Errors
    /// The file's metadata cannot be read.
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
