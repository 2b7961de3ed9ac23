//! Checked chunks of blobs of a few MiB in memory. When many machines pull such a layer, few of them read its bytes.
//!
//! Always holds: a chunk is served from here only to a reader who has opened the file that it was read from, with the
//! same time of change. Damage that leaves that time as it is goes unnoticed until the scrub, and is not served.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;

use bytes::Bytes;
use trow_api_oci::registry::memory_cache::{CacheStats, MemoryCache, Weighter};
use trow_raft_types::Digest;

use super::CHUNK;

/// How much memory all chunks may take, in bytes.
const LIMIT: u64 = 32 << 20;
/// Chunks of longer blobs are not kept: they would be pushed out before they are read again.
pub(super) const LONGEST: u64 = 4 << 20;
/// What a chunk takes besides its bytes.
const OVERHEAD: u64 = 200;

/// Tells a file from another one of its name, and from itself before a write.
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

/// A blob, and the number of one of its chunks.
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
        HotChunks(MemoryCache::new(LIMIT, CHUNK as u64, CHUNK as u64, Weigh))
    }
}

impl HotChunks {
    pub(super) fn get(&self, key: Key, version: FileVersion) -> Option<Bytes> {
        self.0.get(&key, |(read_from, _)| *read_from == version).map(|(_, bytes)| bytes)
    }

    /// Keeps a copy of a chunk that was just read from `file` and checked, if it is likely to be read again.
    pub(super) fn offer(&self, key: Key, file: &File, version: FileVersion, checked: &[u8]) {
        if !self.0.admit(&key) {
            return;
        }
        self.0.put(key, (version, Bytes::copy_from_slice(checked)));
        // A download goes on after its blob was purged, and must leave nothing here.
        if !file.metadata().is_ok_and(|now| now.nlink() > 0 && FileVersion::of(&now) == version) {
            self.0.remove(&key);
        }
    }

    /// To be called after a blob's file was unlinked or put aside.
    pub(super) fn remove(&self, digest: &Digest) {
        for number in 0..LONGEST / CHUNK as u64 {
            self.0.remove(&(*digest, number));
        }
    }

    /// How well this memory does.
    pub fn stats(&self) -> CacheStats {
        self.0.stats()
    }
}
