//! An in-memory cache of small blobs, so that frequent pulls do not read the disk.
//!
//! All cached data matches its digest. A blob is evicted when its file is deleted, under the digest's lock. A
//! blob in this cache is not necessarily stored on this node: it may have come from a peer.

use bytes::Bytes;
use trow_api_oci::registry::memory_cache::{CacheStats, MemoryCache, Weighter};
use trow_raft_types::Digest;

use super::CHUNK;

/// The capacity of the cache, in bytes.
const CAPACITY: u64 = 64 << 20;
/// The memory overhead per blob, in bytes.
const OVERHEAD: u64 = 200;
/// The size of a typical small blob, such as a configuration or a signature.
const TYPICAL: u64 = 4 << 10;

/// A blob of at most this many bytes is small.
pub const SMALL: u64 = CHUNK as u64;

/// The small blobs in memory.
pub struct SmallBlobs(MemoryCache<Digest, Bytes, Weigh>);

#[derive(Clone)]
struct Weigh;

impl Weighter<Digest, Bytes> for Weigh {
    fn weight(&self, _: &Digest, bytes: &Bytes) -> u64 {
        OVERHEAD + bytes.len() as u64
    }
}

impl Default for SmallBlobs {
    fn default() -> Self {
        SmallBlobs(MemoryCache::new(CAPACITY, TYPICAL, SMALL, Weigh))
    }
}

impl SmallBlobs {
    /// Returns a cached blob. Later corruption of its file goes unnoticed.
    pub fn get(&self, digest: &Digest) -> Option<Bytes> {
        self.0.get(digest, |_| true)
    }

    /// Caches a blob from a peer, if it is small and matches the digest.
    pub fn put(&self, digest: &Digest, bytes: Bytes) {
        if bytes.len() as u64 <= SMALL && Digest::of(digest.algorithm(), &bytes) == *digest {
            self.put_verified(digest, bytes);
        }
    }

    /// Caches data that is known to match the digest.
    pub(super) fn put_verified(&self, digest: &Digest, bytes: Bytes) {
        self.0.put(*digest, bytes);
    }

    pub(super) fn remove(&self, digest: &Digest) {
        self.0.remove(digest);
    }

    /// Returns the cache statistics.
    pub fn stats(&self) -> CacheStats {
        self.0.stats()
    }
}
