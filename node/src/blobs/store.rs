//! The blobs on this disk, as files that are named by their digest.
//!
//! The store owns these paths in the data directory: `blobs/`, `checksums/`, `staging/`, `quarantine/`, `store.gen`,
//! `unknown.*` and `index.sled`. Other parts decide which blobs should be here.
//!
//! A blob comes here as a [`Staged`] file. It is *held* if this node has promised to keep it (`hold.rs`, `ledger.rs`), and
//! *cached* if it was fetched from another registry and may be evicted (`cached.rs`).
//!
//! - **Invariant:** a file in `blobs/` was verified against its digest and fsynced before it was renamed there.
//! - **Invariant:** every chunk is checked before it is returned (`read.rs`), a small blob by its digest (`check.rs`).
//! - **Invariant:** holding, caching, acknowledging and deleting a blob happen under its digest's lock.
//! - **Invariant:** a blob file is deleted only with evidence (`delete.rs`).

mod blocking;
mod buffer;
mod byte_count;
mod cached;
mod check;
mod checksum;
mod delete;
mod error;
mod hash;
mod hold;
mod hot_chunks;
mod index;
mod layout;
mod ledger;
mod locks;
mod no_wait;
mod opening;
mod page_cache;
mod quarantine;
mod read;
mod sidecar;
mod small;
mod space;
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
use trow_raft_types::{Algorithm, Digest, Generation, Planted};

pub(crate) use blocking::blocking;
#[cfg(test)]
pub use cached::CachedTotals;
pub use cached::{CachedBlob, CachedBlobs};
pub use delete::{Deleted, Proof, Purged, Subject, is_needed};
pub use error::{HoldError, ReadError, StoreError};
pub use hold::Held;
pub use hot_chunks::HotChunks;
pub use layout::{bucket_of_partition, partitions_of_bucket};
pub use ledger::{Acknowledged, Ledger};
pub use quarantine::Quarantine;
pub use read::BlobBody;
pub use small::{SMALL, SmallBlobs};
pub(crate) use space::headroom;
pub use space::{DiskUsage, MakeRoom, Reserved, Space};
pub use staged::{Staged, StagedReader};
pub use unknown::UnknownFiles;
pub use unreadable::Unreadable;

use opening::OpeningStage;

/// How many bytes one checksum covers, and the most that is read at once.
pub const CHUNK: usize = 256 << 10;

/// The store. Cheap to clone; all clones are the same store.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

/// The parts of the store.
struct Inner {
    layout: Arc<layout::Layout>,
    locks: Arc<locks::Locks>,
    space: Arc<Space>,
    index: Arc<index::Index>,
    dirs: sync::Directories,
    ledger: Ledger,
    cached: CachedBlobs,
    small: SmallBlobs,
    hot_chunks: HotChunks,
    bytes: byte_count::ByteCount,
    /// Which blobs came, went or changed.
    changes: Arc<Changes>,
    opening: opening::Opening,
    /// Blobs that repair should look at, because they were found corrupt or unreadable, or are usable again.
    damaged: broadcast::Sender<Digest>,
    quarantine: Quarantine,
    unknown: UnknownFiles,
    unreadable: Unreadable,
    write_failures: writable::WriteFailures,
    /// Whether there were no blobs at the start.
    was_empty: bool,
    /// See [`Store::keep_everything`].
    keeps_everything: AtomicBool,
    /// See [`Store::keep_collected`].
    keeps_collected: AtomicBool,
    /// Of the steps by which a blob comes here.
    write_times: WriteTimes,
    planted: Planted,
}

impl Inner {
    fn notify_repair(&self, digest: &Digest) {
        self.changes.touch_blob(digest);
        // Repair also compares all files regularly, so it does not matter if nobody listens.
        let _ = self.damaged.send(*digest);
    }
}

impl Store {
    /// Opens the store in the data directory `dir`, or makes it. Blobs can be read at once. Holding,
    /// caching and confirming them wait for [`Store::finish_opening`]. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn begin(dir: &Path, planted: Planted) -> Result<Store, StoreError> {
        fs::create_dir_all(dir).map_err(|err| StoreError::io("create directory", dir, err))?;
        let layout = Arc::new(layout::Layout::new(dir));
        let dirs = sync::Directories::default();
        dirs.prepare(layout.common_dirs().chain([layout.staging()]))?;
        let quarantine = Quarantine::open(&layout);
        let (leftovers, next) = opening::leftovers(&layout.staging())?;
        layout.number_staged_from(next);
        let listed = |err| StoreError::io("list blobs in", dir, err);
        let is_empty = !layout.index().exists() && layout.is_empty().map_err(listed)?;
        let ledger = Ledger::open(dir, &layout.generation())?;
        let locks = Arc::new(locks::Locks::new());
        let space = Arc::new(Space::new(dir));
        let index = Arc::new(index::Index::begin(&layout.index(), space.clone()));
        let inner = Inner {
            ledger,
            cached: CachedBlobs::new(is_empty, index.clone(), layout.clone(), locks.clone()),
            small: SmallBlobs::default(),
            hot_chunks: HotChunks::default(),
            bytes: byte_count::ByteCount::default(),
            changes: Arc::default(),
            opening: opening::Opening::new(leftovers),
            damaged: broadcast::Sender::new(1024),
            quarantine,
            unknown: UnknownFiles::new(dir),
            unreadable: Unreadable::default(),
            write_failures: writable::WriteFailures::default(),
            was_empty: is_empty,
            keeps_everything: AtomicBool::new(false),
            keeps_collected: AtomicBool::new(false),
            write_times: WriteTimes::default(),
            layout,
            locks,
            space,
            index,
            dirs,
            planted,
        };
        Ok(Store { inner: Arc::new(inner) })
    }

    /// Does the rest of opening the store. To be called once. Blocks.
    pub fn finish_opening(&self) {
        opening::finish(&self.inner);
    }

    /// Waits until it is known which blobs are cached.
    pub async fn indexed(&self) {
        self.inner.opening.wait(OpeningStage::Indexed).await;
    }

    /// Opens the store completely and counts all blobs. Blocks.
    ///
    /// # Errors
    /// As [`Store::begin`].
    #[cfg(test)]
    pub fn open(dir: &Path, planted: Planted) -> Result<Store, StoreError> {
        let store = Store::begin(dir, planted)?;
        store.finish_opening();
        for bucket in 0..=u8::MAX {
            store.count_bytes(bucket, |_| None)?;
        }
        Ok(store)
    }

    /// Begins a blob. `expected` is the algorithm of its digest, if that is known. If it is wrong or missing, the file may
    /// have to be read once more.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] when the disk is full up to the headroom.
    pub fn stage(&self, expected: Option<Algorithm>) -> Result<Staged, StoreError> {
        Staged::new(Arc::clone(&self.inner), expected, None)
    }

    /// As [`Store::stage`], for a blob that will be cached. `size` is its size in bytes, if that is known. Room is made for
    /// it if need be.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] when no room can be made, even if there is room for a push.
    pub async fn stage_cached(
        &self,
        expected: Option<Algorithm>,
        size: Option<u64>,
    ) -> Result<Staged, StoreError> {
        let reserved = self.inner.space.reserve(size).await?;
        Staged::new(Arc::clone(&self.inner), expected, reserved)
    }

    /// Opens a blob for reading `range`, cut to its size, or all of it.
    ///
    /// # Errors
    /// [`ReadError::NotHere`] if it is not here or damaged.
    pub async fn open_blob(&self, digest: &Digest, range: Option<Range<u64>>) -> Result<BlobBody, ReadError> {
        self.inner.cached.touch(digest);
        read::open(Arc::clone(&self.inner), *digest, range, read::Purpose::Pull).await
    }

    /// As [`Store::open_blob`], for all of a blob of which another node makes a copy.
    ///
    /// # Errors
    /// As [`Store::open_blob`].
    pub async fn open_to_copy(&self, digest: &Digest) -> Result<BlobBody, ReadError> {
        self.inner.cached.touch(digest);
        read::open(Arc::clone(&self.inner), *digest, None, read::Purpose::Copy).await
    }

    /// The bytes of a blob of `size` bytes, at most [`SMALL`], from disk. From then on it is in [`Store::small`].
    ///
    /// # Errors
    /// As [`Store::open_blob`]; [`ReadError::NotHere`] also if it has another size.
    pub async fn read_small(&self, digest: &Digest, size: u64) -> Result<Bytes, ReadError> {
        self.inner.cached.touch(digest);
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || read::small(&inner, &digest, size)).await
    }

    /// The small blobs in memory.
    pub fn small(&self) -> &SmallBlobs {
        &self.inner.small
    }

    /// The chunks of longer blobs in memory.
    pub fn hot_chunks(&self) -> &HotChunks {
        &self.inner.hot_chunks
    }

    /// The blobs that are only cached.
    pub fn cached(&self) -> &CachedBlobs {
        &self.inner.cached
    }

    /// The size of a blob, if it is here. It may be unlinked the next moment, in contrast to one that is
    /// [confirmed](Store::confirm).
    pub fn has(&self, digest: &Digest) -> Option<u64> {
        self.inner.layout.blob_size(digest)
    }

    /// As [`Store::has`], but waits if the blob is just being unlinked. Blocks.
    pub fn present(&self, digest: &Digest) -> Option<u64> {
        let _lock = self.inner.locks.lock(digest);
        let file = fs::metadata(self.inner.layout.blob(digest));
        file.map_err(|err| unreadable::failed(&self.inner, digest, "stat", err)).ok().map(|file| file.len())
    }

    /// Acknowledges a blob that is here, so that it is not unlinked in this generation.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn confirm(&self, digest: &Digest) -> Result<Option<Held>, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        inner.opening.wait(OpeningStage::Synced).await;
        blocking(move || check::confirm(&inner, &digest)).await
    }

    /// Checks all bytes of a blob against its digest, and quarantines it if they differ. None if it is not here.
    /// `pace` is given the length of each chunk that was read, and is waited for.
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

    /// As [`Store::verify_paced`], at full speed.
    #[cfg(test)]
    pub async fn verify(&self, digest: &Digest) -> Result<Option<bool>, StoreError> {
        self.verify_paced(digest, |_| async {}).await
    }

    /// Whether the blob is here and intact. The whole file is read, unless it was verified within `max_age`.
    pub async fn is_intact(&self, digest: &Digest, max_age: Duration) -> bool {
        let now = index::millis(std::time::SystemTime::now());
        let age = self.verified_at(digest).and_then(|at| now.checked_sub(at)).map(Duration::from_millis);
        if age.is_some_and(|age| age < max_age) && !self.inner.unreadable.contains(digest) {
            return true;
        }
        matches!(self.verify_paced(digest, |_| async {}).await, Ok(Some(true)))
    }

    /// When all bytes of a blob were last checked against the digest, in ms since 1970.
    pub fn verified_at(&self, digest: &Digest) -> Option<u64> {
        let written = fs::metadata(self.inner.layout.blob(digest)).ok()?.modified().ok()?;
        Some(self.inner.index.verified_at(digest).unwrap_or_else(|| index::millis(written)))
    }

    /// Reads an unreadable blob again, and returns whether it is intact. After another error, repair replaces it.
    pub async fn retry_unreadable(&self, digest: &Digest) -> bool {
        let verified = self.verify_paced(digest, |_| async {}).await;
        match verified {
            Ok(None) => unreadable::resolved(&self.inner, digest),
            Ok(Some(_)) => {}
            Err(_) => unreadable::persists(&self.inner, digest),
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

    /// Deletes the files of a blob that the proof covers, if `prove` returns one. It is called under the digest's lock.
    ///
    /// # Errors
    /// A file cannot be deleted.
    pub async fn delete(
        &self,
        digest: &Digest,
        prove: impl for<'a> FnOnce(&'a Subject<'a>) -> Option<Proof<'a>> + Send + 'static,
    ) -> Result<Deleted, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || delete::delete(&inner, &digest, prove)).await
    }

    /// Deletes a blob without evidence if `decide` says so. True if its file was here and is gone.
    #[cfg(test)]
    pub async fn unlink(
        &self,
        digest: &Digest,
        decide: impl FnOnce(Acknowledged) -> bool + Send + 'static,
    ) -> Result<bool, StoreError> {
        let deleted = self.delete(digest, |blob| blob.for_test(decide(blob.acknowledged()))).await?;
        Ok(deleted.blob.is_some())
    }

    /// Drops a blob from memory, and makes the deletion of its files durable. True if none of them is left.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub async fn wipe_traces(&self, digest: &Digest) -> Result<bool, StoreError> {
        let (inner, digest) = (Arc::clone(&self.inner), *digest);
        blocking(move || {
            inner.small.remove(&digest);
            inner.hot_chunks.remove(&digest);
            let (algorithm, bucket) = (digest.algorithm(), layout::bucket(&digest));
            let dirs = [inner.layout.blob_dir(algorithm, bucket), inner.layout.quarantine_dir(algorithm)];
            dirs.iter().filter(|dir| dir.exists()).try_for_each(|dir| sync::directory(dir))?;
            let file = inner.layout.blob(&digest);
            let exists = file.try_exists().map_err(|err| StoreError::io("stat", &file, err))?;
            Ok(!exists && !inner.quarantine.contains(&digest))
        })
        .await
    }

    /// The quarantined files.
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

    /// The files that the metadata does not list.
    pub fn unknown(&self) -> &UnknownFiles {
        &self.inner.unknown
    }

    /// Counts the unknown files, without uploads whose commit may be in flight, and returns the age of the oldest.
    pub fn count_unknown(&self) -> (FileCount, Option<Duration>) {
        self.inner.unknown.count(&self.inner.ledger.recent())
    }

    /// The blobs that the disk failed to read.
    pub fn unreadable(&self) -> &Unreadable {
        &self.inner.unreadable
    }

    /// Whether the store had no blobs when it was opened.
    pub fn was_empty(&self) -> bool {
        self.inner.was_empty
    }

    /// While this is set, [`Store::delete`] deletes nothing: the state by which its callers decide is known to be wrong.
    pub fn keep_everything(&self, keep: bool) {
        self.inner.keeps_everything.store(keep, Ordering::Relaxed);
    }

    /// While this is set, the files of collected blobs are treated as unknown: metadata of a previous cluster may need them.
    pub fn keep_collected(&self, keep: bool) {
        self.inner.keeps_collected.store(keep, Ordering::Relaxed);
    }

    /// See [`Store::keep_collected`].
    pub fn keeps_collected(&self) -> bool {
        self.inner.keeps_collected.load(Ordering::Relaxed)
    }

    /// Which blobs this store has acknowledged.
    pub fn ledger(&self) -> &Ledger {
        &self.inner.ledger
    }

    /// The generation that evidence of this store has now.
    pub fn generation(&self) -> Generation {
        self.inner.ledger.generation()
    }

    /// Durably reserves a generation that this store never used, for one `FenceStore`. `agreed` is the one in the agreed
    /// state.
    ///
    /// # Errors
    /// The generation cannot be written.
    pub async fn reserve_generation(&self, agreed: Generation) -> Result<Generation, StoreError> {
        let inner = Arc::clone(&self.inner);
        blocking(move || inner.ledger.reserve(agreed)).await
    }

    /// The blobs in a bucket, unordered. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self, bucket: u8) -> Result<Vec<Digest>, StoreError> {
        let listed = self.inner.layout.list(bucket);
        listed.map_err(|err| StoreError::io("list blobs in", self.inner.layout.root(), err))
    }

    /// As [`Store::list`], and counts the blobs' bytes. `size` gives the size of a blob if it is known without looking at
    /// the file. Blocks.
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
        let sized = |digest: &Digest| Some((*digest, size(digest).or_else(|| self.has(digest))?));
        let sizes = listed.as_ref().ok().map(|files| files.iter().filter_map(sized).collect());
        self.inner.bytes.finish(bucket, sizes);
        listed
    }

    /// Whether the bytes of a bucket were counted.
    pub fn is_counted(&self, bucket: u8) -> bool {
        self.inner.bytes.is_counted(bucket)
    }

    /// The state of the disk; zeros if the operating system does not say.
    pub fn disk(&self) -> DiskUsage {
        let blobs = self.inner.bytes.total();
        let (total, free) = self.inner.space.total_and_free().unwrap_or_default();
        DiskUsage { total, free, blobs }
    }

    /// How long the steps take by which blobs come here.
    pub fn write_times(&self) -> &WriteTimes {
        &self.inner.write_times
    }

    /// The room on the disk.
    pub fn space(&self) -> &Space {
        &self.inner.space
    }

    /// Which blobs came, went or changed.
    pub fn changes(&self) -> &Arc<Changes> {
        &self.inner.changes
    }

    /// Has repair check a blob whose file was expected here and not found.
    pub fn report_missing(&self, digest: &Digest) {
        self.inner.notify_repair(digest);
    }

    /// Blobs that are found missing, corrupt or unreadable from now on, or become usable again.
    pub fn damaged(&self) -> broadcast::Receiver<Digest> {
        self.inner.damaged.subscribe()
    }

    /// How many damaged blobs this process has found.
    pub fn quarantined(&self) -> u64 {
        self.inner.quarantine.moved()
    }
}
