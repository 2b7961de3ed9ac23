//! The files of the read cache: *copies* of blobs that this node serves but does not store.
//!
//! A copy is never a replica. Its file is in `staging/`, where nothing looks for blobs, and where every version of
//! Trow deletes all files at startup. Copies therefore need no index, no fsync and no evidence for their deletion.
//! Their checksums are kept in memory.
//!
//! Invariant: a copy is complete only if it matched its digest, and each chunk is verified again when it is read.

mod file;
mod table;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use parking_lot::Mutex;
use trow_api_oci::ByteStream;
use trow_raft_types::{Digest, RepoName};

use super::checksum::Checksums;
use super::read::{self, Purpose};
use super::space::Eviction;
use super::{Staged, Store, StoreError, blocking};
pub(super) use file::{CopyFile, is_copy};
pub use table::Demand;
use table::Table;

/// The read cache's files on this node.
#[derive(Default)]
pub struct Copies {
    table: Mutex<Table>,
    /// Held while evicting for disk space. A writer must not give up while another is still freeing it.
    eviction: Mutex<()>,
    evicted: AtomicU64,
    corrupt: AtomicU64,
}

/// The size and history of the read cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyStats {
    /// The number of complete copies.
    pub blobs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The size limit in bytes.
    pub capacity: u64,
    /// The number of copies evicted to free space.
    pub evicted: u64,
    /// The number of copies deleted because they were corrupt or unreadable.
    pub corrupt: u64,
}

impl Copies {
    /// Sets the size limit in bytes. It is zero at first, which disables the cache.
    pub fn set_capacity(&self, bytes: u64) {
        self.table.lock().capacity = bytes;
    }

    /// Returns the current statistics.
    pub fn stats(&self) -> CopyStats {
        let table = self.table.lock();
        let (blobs, bytes) = table.totals();
        let [evicted, corrupt] = [&self.evicted, &self.corrupt].map(|count| count.load(Ordering::Relaxed));
        CopyStats { blobs, bytes, capacity: table.capacity, evicted, corrupt }
    }

    /// Records a request for `range` of a blob of `size` bytes, and returns the recent demand for it.
    pub fn record_request(&self, digest: &Digest, size: u64, range: std::ops::Range<u64>) -> Demand {
        self.table.lock().record_request(digest, size, range, Instant::now())
    }

    /// Returns whether the cache has a complete copy of the blob.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.table.lock().get(digest).is_some()
    }

    /// Returns the upstream repository that a copy came from. A copy of a pushed blob has none.
    pub fn origin(&self, digest: &Digest) -> Option<RepoName> {
        self.table.lock().get(digest)?.origin.clone()
    }

    /// Returns the digests of the complete copies, in no particular order.
    pub fn all(&self) -> Vec<Digest> {
        self.table.lock().entries().map(|entry| entry.file.digest).collect()
    }

    /// Returns the copies of upstream blobs that were not requested within `age`.
    pub fn idle_upstream_copies(&self, age: Duration) -> Vec<Digest> {
        let table = self.table.lock();
        let idle = table.entries().filter(|entry| entry.origin.is_some() && entry.demand.age() >= age);
        idle.map(|entry| entry.file.digest).collect()
    }

    /// Deletes the blob's copies, including incomplete ones. Reads in progress fail. Blocks.
    pub fn remove(&self, digest: &Digest) {
        let files = self.table.lock().remove(digest);
        files.iter().for_each(|file| file.revoke());
    }

    /// Deletes the blob's complete copy, unless it is being read. Blocks.
    pub fn remove_unused(&self, digest: &Digest) {
        let file = self.table.lock().remove_unused(digest);
        file.iter().for_each(|file| file.revoke());
    }

    /// Evicts copies that are not being read, for as long as `is_needed`. Blocks.
    pub fn evict_unused_while(&self, is_needed: impl Fn() -> bool) {
        let _turn = self.eviction.lock();
        while is_needed() {
            let Some(file) = self.table.lock().pop_unused(Instant::now()) else { return };
            self.evict(&file);
        }
    }

    /// Like [`Copies::evict_unused_while`], but finally also evicts copies that are being read or written. Blocks.
    pub(super) fn evict_while(&self, is_needed: impl Fn() -> bool) {
        self.evict_unused_while(&is_needed);
        let _turn = self.eviction.lock();
        while is_needed() {
            let Some(file) = self.table.lock().pop_any(Instant::now()) else { return };
            self.evict(&file);
        }
    }

    fn get(&self, digest: &Digest) -> Option<(Arc<CopyFile>, Arc<Checksums>)> {
        self.table.lock().get(digest).map(|entry| (Arc::clone(&entry.file), Arc::clone(&entry.sums)))
    }

    fn evict(&self, file: &CopyFile) {
        file.revoke();
        self.evicted.fetch_add(1, Ordering::Relaxed);
    }

    /// Deletes a copy that failed a read, unless the cause is that it was deleted. Blocks.
    pub(super) fn discard_corrupt(&self, file: &Arc<CopyFile>, why: &str) {
        let was_cached = self.table.lock().release(file);
        if was_cached {
            tracing::warn!(digest = %file.digest, why, "deleted corrupt copy from the read cache");
            self.corrupt.fetch_add(1, Ordering::Relaxed);
            file.revoke();
        }
    }
}

/// The space of an incomplete copy. Dropping it deletes the file, unless the copy was completed.
pub(super) struct PendingCopy {
    copies: Arc<Copies>,
    pub(super) file: Arc<CopyFile>,
    is_complete: bool,
}

impl PendingCopy {
    /// Adds the verified copy to the cache, unless it was evicted meanwhile.
    pub(super) fn complete(mut self, sums: Checksums, origin: Option<RepoName>) {
        self.is_complete = self.copies.table.lock().complete(&self.file, sums, origin, Instant::now());
    }
}

impl Drop for PendingCopy {
    fn drop(&mut self) {
        if !self.is_complete {
            self.copies.table.lock().release(&self.file);
            self.file.revoke_in_background();
        }
    }
}

impl Store {
    /// Returns the files of the read cache.
    pub fn copies(&self) -> &Copies {
        &self.inner.copies
    }

    /// Starts staging a copy, which [`Staged::keep_copy`] completes. Evicts other copies if the blob is popular
    /// enough.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if the blob is not admitted to the cache, or the disk is too full.
    pub async fn stage_copy(&self, digest: &Digest, size: u64) -> Result<Staged, StoreError> {
        let copies = Arc::clone(&self.inner.copies);
        let file = Arc::new(CopyFile::new(self.inner.layout.new_staged(), *digest, size));
        let admission = copies.table.lock().admit(&file, Instant::now()).ok_or(StoreError::NoSpace)?;
        let pending = PendingCopy { copies: Arc::clone(&copies), file, is_complete: false };
        if !admission.victims.is_empty() {
            blocking(move || admission.victims.iter().for_each(|file| copies.evict(file))).await;
        }
        let eviction = if admission.is_popular { Eviction::Allowed } else { Eviction::Forbidden };
        let reserved = self.inner.space.reserve_exact(size, eviction).await?;
        Ok(Staged::new(Arc::clone(&self.inner), Some(digest.algorithm()), reserved)?.for_copy(pending))
    }

    /// Opens `range` of a complete copy of `size` bytes, if there is one.
    pub async fn open_copy(&self, digest: &Digest, size: u64, range: Range<u64>) -> Option<ByteStream> {
        let (file, sums) = self.copies().get(digest).filter(|(file, _)| file.size == size)?;
        Some(
            read::open_copy(Arc::clone(&self.inner), file, sums, range, Purpose::Pull)
                .await?
                .into_byte_stream(),
        )
    }

    /// Opens a whole copy in order to store the blob on this node. Also returns its size.
    pub async fn open_whole_copy(&self, digest: &Digest) -> Option<(u64, ByteStream)> {
        let (file, sums) = self.copies().get(digest)?;
        let size = file.size;
        let body =
            read::open_copy(Arc::clone(&self.inner), file, sums, 0..size, Purpose::Replication).await?;
        Some((size, body.into_byte_stream()))
    }

    /// Verifies a copy, and deletes it if it is corrupt. `pace` is called with the length of each chunk, and
    /// awaited.
    pub async fn verify_copy<F: Future<Output = ()>>(&self, digest: &Digest, pace: impl Fn(usize) -> F) {
        let Some((file, sums)) = self.copies().get(digest) else { return };
        let body = read::open_copy(Arc::clone(&self.inner), file, sums, 0..u64::MAX, Purpose::Scrub).await;
        let Some(mut body) = body else { return };
        while let Some(Ok(chunk)) = body.next().await {
            pace(chunk.len()).await;
        }
    }
}
