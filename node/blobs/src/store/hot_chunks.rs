//! An in-memory cache of verified chunks of blobs of a few MiB. When many clients pull such a layer, few of the
//! pulls read its file.
//!
//! Invariant: a chunk is served only to a reader that has opened the same file, with the same ctime. Corruption
//! that leaves the ctime unchanged is not served, and goes unnoticed until the scrub.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;

use bytes::Bytes;
use trow_api_oci::registry::memory_cache::{CacheStats, MemoryCache, Weighter};
use trow_raft_types::Digest;

use super::CHUNK;

/// The capacity of the cache, in bytes.
const CAPACITY: u64 = 32 << 20;
/// The maximum size of a cached blob. Chunks of larger blobs would be evicted before they are read again.
pub(super) const BLOB_SIZE_MAX: u64 = 4 << 20;
/// The memory overhead per chunk, in bytes.
const OVERHEAD: u64 = 200;

/// Identifies a file's contents. It changes when the file is replaced or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileVersion {
    inode: u64,
    changed: (i64, i64),
}

impl FileVersion {
    pub(super) fn of(metadata: &Metadata) -> FileVersion {
        FileVersion { inode: metadata.ino(), changed: (metadata.ctime(), metadata.ctime_nsec()) }
    }

    pub(super) fn inode(self) -> u64 {
        self.inode
    }
}

/// A blob's digest and a chunk index.
type Key = (Digest, u64);

/// The chunks in memory.
pub struct HotChunks(MemoryCache<Key, (FileVersion, Bytes), Weigh>);

#[derive(Clone)]
struct Weigh;

impl Weighter<Key, (FileVersion, Bytes)> for Weigh {
    fn weight(&self, _: &Key, (_, bytes): &(FileVersion, Bytes)) -> u64 {
        OVERHEAD + bytes.len() as u64
    }
}

impl Default for HotChunks {
    fn default() -> Self {
        HotChunks(MemoryCache::new(CAPACITY, CHUNK as u64, CHUNK as u64, Weigh))
    }
}

impl HotChunks {
    pub(super) fn get(&self, key: Key, version: FileVersion) -> Option<Bytes> {
        self.0.get(&key, |(read_from, _)| *read_from == version).map(|(_, bytes)| bytes)
    }

    /// Caches a chunk that was just read from `file` and verified, if it is likely to be read again.
    pub(super) fn offer(&self, key: Key, file: &File, version: FileVersion, checked: &[u8]) {
        if !self.0.admit(&key) {
            return;
        }
        self.0.put(key, (version, Bytes::copy_from_slice(checked)));
        // A download may continue after its blob was purged, and must leave nothing in the cache.
        if !file.metadata().is_ok_and(|now| now.nlink() > 0 && FileVersion::of(&now) == version) {
            self.0.remove(&key);
        }
    }

    /// Evicts a blob's chunks. Call it after the blob's file was unlinked or quarantined.
    pub(super) fn remove(&self, digest: &Digest) {
        for number in 0..BLOB_SIZE_MAX / CHUNK as u64 {
            self.0.remove(&(*digest, number));
        }
    }

    /// Returns the cache statistics.
    pub fn stats(&self) -> CacheStats {
        self.0.stats()
    }
}
