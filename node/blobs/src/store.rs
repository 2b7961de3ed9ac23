//! The local blob store, with one file per blob, named after its digest.
//!
//! The store owns these paths in the data directory: `blobs/`, `checksums/`, `staging/`, `quarantine/`,
//! `store.gen`, `unknown.*` and `index.sled`. Other modules decide which blobs it should contain.
//!
//! A blob arrives as a [`Staged`] file. It is *persisted* if this node has promised to keep it (`persist.rs`,
//! `ledger.rs`), and *cached* if it came from an upstream registry and may be evicted (`cached.rs`). The
//! read cache keeps its *copies* apart from both (`copies.rs`).
//!
//! Invariants:
//!
//! - A file in `blobs/` was verified against its digest and fsynced before it was renamed into place.
//! - Every chunk is verified before it is returned (`read.rs`), and a small blob by its digest (`check.rs`).
//! - Persisting, caching, acknowledging and deleting a blob happen under its digest's lock.
//! - A blob file is deleted only with evidence (`delete.rs`).

mod blocking;
mod buffer;
mod byte_count;
mod cached;
mod check;
mod checksum;
mod copies;
mod delete;
mod error;
mod hash;
mod hot_chunks;
mod index;
mod layout;
mod ledger;
mod locks;
mod nonblocking;
mod opening;
mod page_cache;
mod persist;
mod quarantine;
mod read;
mod sidecar;
mod small;
pub(crate) mod space;
mod staged;
mod sync;
#[cfg(test)]
mod tests;
mod unknown;
mod unreadable;
mod verify;
mod writable;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::broadcast;
use trow_api_admin::types::file_count::FileCount;
use trow_raft_consensus::Changes;
use trow_raft_disk::write_times::WriteTimes;
use trow_raft_types::{Algorithm, Digest, Generation, Planted, clock};

pub(crate) use blocking::blocking;
pub use cached::CachedTotals;
pub use cached::{CachedBlob, CachedBlobs};
pub use copies::{Copies, CopyStats, Demand};
pub use delete::{Deleted, LockedBlob, Proof, Purged, is_needed};
pub use error::{PersistError, ReadError, StoreError};
pub use hot_chunks::HotChunks;
pub use layout::{bucket_of_partition, partitions_of_bucket};
pub use ledger::{Acknowledged, Ledger};
pub use persist::PersistedBlob;
pub use quarantine::Quarantine;
pub use read::BlobBody;
pub use small::{SMALL, SmallBlobs};
pub use space::headroom;
pub use space::{DiskUsage, Eviction, ReserveSpace, Space, SpaceReservation};
pub use staged::{Staged, StagedReader};
pub use unknown::UnknownFiles;
pub use unreadable::Unreadable;

use opening::OpeningStage;

/// The number of bytes that one checksum covers, and the maximum size of a read.
pub const CHUNK: usize = 256 << 10;

/// The local blob store. Cheap to clone; clones share the store.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    layout: Arc<layout::Layout>,
    locks: Arc<locks::Locks>,
    space: Arc<Space>,
    index: Arc<index::Index>,
    dirs: sync::Directories,
    ledger: Ledger,
    cached: CachedBlobs,
    copies: Arc<Copies>,
    small: SmallBlobs,
    hot_chunks: HotChunks,
    bytes: byte_count::ByteCount,
    /// The feed of added, removed and changed blobs.
    changes: Arc<Changes>,
    opening: opening::Opening,
    /// Blobs that repair should check, because they were found corrupt or unreadable, or are usable again.
    repair_hints: broadcast::Sender<Digest>,
    quarantine: Quarantine,
    unknown: UnknownFiles,
    unreadable: Unreadable,
    write_failures: writable::WriteFailures,
    /// Whether the store had no blobs at startup.
    was_empty: bool,
    /// See [`Store::suspend_deletions`].
    deletions_suspended: AtomicBool,
    /// See [`Store::keep_collected`].
    keeps_collected: AtomicBool,
    /// The latencies of blob writes.
    write_times: WriteTimes,
    planted: Planted,
}

impl Inner {
    fn notify_repair(&self, digest: &Digest) {
        self.changes.touch_blob(digest);
        // Repair also compares all files periodically, so a missing receiver is harmless.
        let _ = self.repair_hints.send(*digest);
    }
}

impl Store {
    /// Opens or creates the store in the data directory `dir`. Blobs are readable immediately. Persisting, caching
    /// and confirming them wait for [`Store::finish_opening`]. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn begin_opening(dir: &Path, planted: Planted) -> Result<Store, StoreError> {
        fs::create_dir_all(dir).map_err(|err| StoreError::io("create directory", dir, err))?;
        let layout = Arc::new(layout::Layout::new(dir));
        let dirs = sync::Directories::default();
        dirs.prepare(layout.common_dirs().chain([layout.staging()]))?;
        let quarantine = Quarantine::open(&layout);
        let (leftovers, next) = opening::leftovers(&layout.staging())?;
        layout.set_next_staged(next);
        let listed = |err| StoreError::io("list blobs in", dir, err);
        let is_empty = !layout.index().exists() && layout.is_empty().map_err(listed)?;
        let ledger = Ledger::open(dir, &layout.generation())?;
        let locks = Arc::new(locks::Locks::new());
        let copies = Arc::new(Copies::default());
        let space = Arc::new(Space::new(dir, copies.clone()));
        let index = Arc::new(index::Index::begin(&layout.index(), space.clone()));
        let changes = Arc::<Changes>::default();
        let inner = Inner {
            ledger,
            cached: CachedBlobs::new(is_empty, index.clone(), layout.clone(), locks.clone(), changes.clone()),
            small: SmallBlobs::default(),
            hot_chunks: HotChunks::default(),
            bytes: byte_count::ByteCount::default(),
            changes,
            opening: opening::Opening::new(leftovers),
            repair_hints: broadcast::Sender::new(1024),
            quarantine,
            unknown: UnknownFiles::new(dir),
            unreadable: Unreadable::default(),
            write_failures: writable::WriteFailures::default(),
            was_empty: is_empty,
            deletions_suspended: AtomicBool::new(false),
            keeps_collected: AtomicBool::new(false),
            write_times: WriteTimes::default(),
            copies,
            layout,
            locks,
            space,
            index,
            dirs,
            planted,
        };
        Ok(Store { inner: Arc::new(inner) })
    }

    /// Completes the opening of the store. Call it only once. Blocks.
    pub fn finish_opening(&self) {
        opening::finish(&self.inner);
    }

    /// Waits until the index of cached blobs is loaded.
    pub async fn indexed(&self) {
        self.inner.opening.wait(OpeningStage::Indexed).await;
    }

    /// Opens the store completely and counts all blobs. Blocks.
    ///
    /// # Errors
    /// See [`Store::begin_opening`].
    pub fn open(dir: &Path, planted: Planted) -> Result<Store, StoreError> {
        let store = Store::begin_opening(dir, planted)?;
        store.finish_opening();
        for bucket in 0..=u8::MAX {
            store.count_bytes(bucket, |_| None)?;
        }
        Ok(store)
    }

    /// Starts staging a blob. `expected` is the digest algorithm, if known. If it is wrong or missing, the file may
    /// have to be read again.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if only the headroom is free.
    pub fn stage(&self, expected: Option<Algorithm>) -> Result<Staged, StoreError> {
        Staged::new(Arc::clone(&self.inner), expected, None)
    }

    /// Like [`Store::stage`], for a blob that will be cached. `size` is its size in bytes, if known. Frees space
    /// for it if necessary.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if no space can be freed, even if a push would still fit.
    pub async fn stage_cached(
        &self,
        expected: Option<Algorithm>,
        size: Option<u64>,
    ) -> Result<Staged, StoreError> {
        let reserved = self.inner.space.reserve(size).await?;
        Staged::new(Arc::clone(&self.inner), expected, reserved)
    }

    /// Like [`Store::stage_cached`], but never evicts other blobs.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if the blob does not fit below the cache's high watermark.
    pub async fn stage_without_eviction(&self, digest: &Digest, size: u64) -> Result<Staged, StoreError> {
        let reserved = self.inner.space.reserve_exact(size, Eviction::Forbidden).await?;
        Staged::new(Arc::clone(&self.inner), Some(digest.algorithm()), reserved)
    }

    /// Opens `range` of a blob, clamped to its size, or the whole blob.
    ///
    /// # Errors
    /// [`ReadError::NotFound`] if the blob is missing or corrupt.
    pub async fn open_blob(&self, digest: &Digest, range: Option<Range<u64>>) -> Result<BlobBody, ReadError> {
        self.inner.cached.touch(digest);
        read::open(Arc::clone(&self.inner), *digest, range, read::Purpose::Pull).await
    }

    /// Like [`Store::open_blob`], for a whole blob that another node replicates.
    ///
    /// # Errors
    /// See [`Store::open_blob`].
    pub async fn open_for_replication(&self, digest: &Digest) -> Result<BlobBody, ReadError> {
        self.inner.cached.touch(digest);
        read::open(Arc::clone(&self.inner), *digest, None, read::Purpose::Replication).await
    }

    /// Reads a blob of `size` bytes, at most [`SMALL`], from disk and adds it to [`Store::small`].
    ///
    /// # Errors
    /// See [`Store::open_blob`]. Also [`ReadError::NotFound`] if the blob has a different size.
    pub async fn read_small(&self, digest: &Digest, size: u64) -> Result<Bytes, ReadError> {
        self.inner.cached.touch(digest);
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || read::small(&inner, &digest, size)).await
    }

    /// Returns the in-memory cache of small blobs.
    pub fn small(&self) -> &SmallBlobs {
        &self.inner.small
    }

    /// Returns the in-memory cache of chunks of larger blobs.
    pub fn hot_chunks(&self) -> &HotChunks {
        &self.inner.hot_chunks
    }

    /// Returns the list of blobs that are only cached.
    pub fn cached(&self) -> &CachedBlobs {
        &self.inner.cached
    }

    /// Returns the size of a blob, if it is present. Unlike a [confirmed](Store::confirm) blob, it may be unlinked
    /// at any time.
    pub fn size_of(&self, digest: &Digest) -> Option<u64> {
        self.inner.layout.blob_size(digest)
    }

    /// Like [`Store::size_of`], but waits for a concurrent unlink. Blocks.
    pub fn size_of_locked(&self, digest: &Digest) -> Option<u64> {
        let _lock = self.inner.locks.lock(digest);
        let file = fs::metadata(self.inner.layout.blob(digest));
        file.map_err(|err| unreadable::record_error(&self.inner, digest, "stat", err))
            .ok()
            .map(|file| file.len())
    }

    /// Acknowledges a stored blob, so that it is not unlinked in this generation.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn confirm(&self, digest: &Digest) -> Result<Option<PersistedBlob>, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        inner.opening.wait(OpeningStage::Synced).await;
        blocking(move || check::confirm(&inner, &digest)).await
    }

    /// Verifies a whole blob against its digest, and quarantines it on a mismatch. Returns `None` if it is missing.
    /// `pace` is called with the length of each chunk read, and awaited.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn verify_paced<F: Future<Output = ()>>(
        &self,
        digest: &Digest,
        pace: impl Fn(usize) -> F,
    ) -> Result<Option<bool>, StoreError> {
        verify::verify(Arc::clone(&self.inner), *digest, pace).await
    }

    /// Like [`Store::verify_paced`], without throttling.
    #[cfg(test)]
    pub async fn verify(&self, digest: &Digest) -> Result<Option<bool>, StoreError> {
        self.verify_paced(digest, |_| async {}).await
    }

    /// Returns whether the blob is present and intact. Reads the whole file unless it was verified within `max_age`.
    pub async fn is_intact(&self, digest: &Digest, max_age: Duration) -> bool {
        let now = clock::millis(std::time::SystemTime::now());
        let age = self.verified_at(digest).and_then(|at| now.checked_sub(at)).map(Duration::from_millis);
        if age.is_some_and(|age| age < max_age) && !self.inner.unreadable.contains(digest) {
            return true;
        }
        matches!(self.verify_paced(digest, |_| async {}).await, Ok(Some(true)))
    }

    /// Returns the time of the blob's last full verification, in milliseconds since the Unix epoch.
    pub fn verified_at(&self, digest: &Digest) -> Option<u64> {
        let written = fs::metadata(self.inner.layout.blob(digest)).ok()?.modified().ok()?;
        Some(self.inner.index.verified_at(digest).unwrap_or_else(|| clock::millis(written)))
    }

    /// Reads an unreadable blob again, and returns whether it is intact. After another error, repair replaces it.
    pub async fn retry_unreadable(&self, digest: &Digest) -> bool {
        let verified = self.verify_paced(digest, |_| async {}).await;
        match verified {
            Ok(None) => unreadable::mark_resolved(&self.inner, digest),
            Ok(Some(_)) => {}
            Err(_) => unreadable::mark_persistent(&self.inner, digest),
        }
        matches!(verified, Ok(Some(true)))
    }

    /// Puts a quarantined file of the blob back if it is intact and the blob has no other file. Returns whether it did.
    ///
    /// # Errors
    /// A file cannot be read or moved.
    pub async fn restore_quarantined(&self, digest: &Digest) -> Result<bool, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || quarantine::restore(&inner, &digest)).await
    }

    /// Deletes the blob's files that the proof covers, if `prove` returns one. `prove` runs under the digest's lock.
    ///
    /// # Errors
    /// A file cannot be deleted.
    pub async fn delete(
        &self,
        digest: &Digest,
        prove: impl for<'a> FnOnce(&'a LockedBlob<'a>) -> Option<Proof<'a>> + Send + 'static,
    ) -> Result<Deleted, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || delete::delete(&inner, &digest, prove)).await
    }

    /// Deletes a blob without evidence if `decide` returns true. Returns whether a file was deleted.
    #[cfg(test)]
    pub async fn unlink(
        &self,
        digest: &Digest,
        decide: impl FnOnce(Acknowledged) -> bool + Send + 'static,
    ) -> Result<bool, StoreError> {
        let deleted = self.delete(digest, |blob| blob.for_test(decide(blob.acknowledged()))).await?;
        Ok(deleted.blob.is_some())
    }

    /// Evicts a blob from memory and the read cache, and makes the deletion of its files durable. Returns whether no file remains.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub async fn finish_purge(&self, digest: &Digest) -> Result<bool, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || {
            inner.copies.remove(&digest);
            inner.small.remove(&digest);
            inner.hot_chunks.remove(&digest);
            let (algorithm, bucket) = (digest.algorithm(), layout::bucket(&digest));
            let layout = &inner.layout;
            let dirs =
                [layout.blob_dir(algorithm, bucket), layout.quarantine_dir(algorithm), layout.staging()];
            dirs.iter().filter(|dir| dir.exists()).try_for_each(|dir| sync::directory(dir))?;
            let file = inner.layout.blob(&digest);
            let exists = file.try_exists().map_err(|err| StoreError::io("stat", &file, err))?;
            Ok(!exists && !inner.quarantine.contains(&digest))
        })
        .await
    }

    /// Returns the quarantined files.
    pub fn quarantine(&self) -> &Quarantine {
        &self.inner.quarantine
    }

    /// Updates [`Store::quarantine`] from the disk. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn reload_quarantine(&self) -> Result<(), StoreError> {
        self.inner.quarantine.reload(&self.inner.layout)
    }

    /// Returns the files that the metadata does not list.
    pub fn unknown(&self) -> &UnknownFiles {
        &self.inner.unknown
    }

    /// Counts the unknown files, without uploads whose commit may be in flight, and returns the age of the oldest.
    pub fn count_unknown(&self) -> (FileCount, Option<Duration>) {
        self.inner.unknown.count(&self.inner.ledger.recent())
    }

    /// Returns the blobs that the disk failed to read.
    pub fn unreadable(&self) -> &Unreadable {
        &self.inner.unreadable
    }

    /// Returns whether the store had no blobs when it was opened.
    pub fn was_empty(&self) -> bool {
        self.inner.was_empty
    }

    /// Suspends or resumes [`Store::delete`]. Used while the metadata that its callers rely on is known to be wrong.
    pub fn suspend_deletions(&self, keep: bool) {
        self.inner.deletions_suspended.store(keep, Ordering::Relaxed);
    }

    /// Sets whether the files of collected blobs are treated as unknown, because a previous cluster's metadata may
    /// need them.
    pub fn keep_collected(&self, keep: bool) {
        self.inner.keeps_collected.store(keep, Ordering::Relaxed);
    }

    /// See [`Store::keep_collected`].
    pub fn keeps_collected(&self) -> bool {
        self.inner.keeps_collected.load(Ordering::Relaxed)
    }

    /// Returns the ledger of acknowledged blobs.
    pub fn ledger(&self) -> &Ledger {
        &self.inner.ledger
    }

    /// Returns the store's current generation, which its evidence includes.
    pub fn generation(&self) -> Generation {
        self.inner.ledger.generation()
    }

    /// Durably reserves an unused generation for one `FenceStore`. `committed` is the generation in the metadata.
    ///
    /// # Errors
    /// The generation cannot be written.
    pub async fn reserve_generation(&self, committed: Generation) -> Result<Generation, StoreError> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.ledger.reserve(committed)).await
    }

    /// Lists the blobs in a bucket, in no particular order. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self, bucket: u8) -> Result<Vec<Digest>, StoreError> {
        let listed = self.inner.layout.list(bucket);
        listed.map_err(|err| StoreError::io("list blobs in", self.inner.layout.root(), err))
    }

    /// Like [`Store::list`], and also counts the blobs' bytes. `size` returns a blob's size if it is known without
    /// accessing the file. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn count_bytes(
        &self,
        bucket: u8,
        size: impl Fn(&Digest) -> Option<u64>,
    ) -> Result<Vec<Digest>, StoreError> {
        self.inner.bytes.begin(bucket);
        let listed = self.list(bucket);
        let sized = |digest: &Digest| Some((*digest, size(digest).or_else(|| self.size_of(digest))?));
        let sizes = listed.as_ref().ok().map(|files| files.iter().filter_map(sized).collect());
        self.inner.bytes.finish(bucket, sizes);
        listed
    }

    /// Returns whether the bytes of a bucket have been counted.
    pub fn is_counted(&self, bucket: u8) -> bool {
        self.inner.bytes.is_counted(bucket)
    }

    /// Returns the disk usage. The file system's figures are zero if they are unavailable.
    pub fn disk(&self) -> DiskUsage {
        let blobs = self.inner.bytes.total();
        let (total, free) = self.inner.space.total_and_free().unwrap_or_default();
        DiskUsage { total, free, blobs }
    }

    /// Returns the latencies of blob writes.
    pub fn write_times(&self) -> &WriteTimes {
        &self.inner.write_times
    }

    /// Returns the free space manager.
    pub fn space(&self) -> &Space {
        &self.inner.space
    }

    /// Returns the feed of added, removed and changed blobs.
    pub fn changes(&self) -> &Arc<Changes> {
        &self.inner.changes
    }

    /// Notifies repair that a blob's file was expected but not found.
    pub fn report_missing(&self, digest: &Digest) {
        self.inner.notify_repair(digest);
    }

    /// Subscribes to blobs that are found missing, corrupt or unreadable, or become usable again.
    pub fn repair_hints(&self) -> broadcast::Receiver<Digest> {
        self.inner.repair_hints.subscribe()
    }

    /// Returns the number of corrupt blobs that this process has quarantined.
    pub fn quarantined(&self) -> u64 {
        self.inner.quarantine.moved()
    }
}
