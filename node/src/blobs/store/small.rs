//! Small blobs in memory, so that blobs that are pulled often are not read from disk each time.
//!
//! All bytes in here have their digest. A blob is removed with its file, under the digest's lock. That a blob is in here
//! does not mean that this node holds it: it may have come from another node.

use bytes::Bytes;
use trow_api_oci::registry::memory_cache::{CacheStats, MemoryCache, Weighter};
use trow_raft_types::Digest;

use super::CHUNK;

/// How much memory all small blobs may take, in bytes.
const LIMIT: u64 = 64 << 20;
/// What a blob takes besides its bytes.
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
        SmallBlobs(MemoryCache::new(LIMIT, TYPICAL, SMALL, Weigh))
    }
}

impl SmallBlobs {
    /// The bytes of a blob. Damage to its file since then goes unnoticed.
    pub fn get(&self, digest: &Digest) -> Option<Bytes> {
        self.0.get(digest, |_| true)
    }

    /// Keeps a blob that another node sent, if it is small and has the digest.
    pub fn put(&self, digest: &Digest, bytes: Bytes) {
        if bytes.len() as u64 <= SMALL && Digest::of(digest.algorithm(), &bytes) == *digest {
            self.put_verified(digest, bytes);
        }
    }

    /// Keeps bytes that have the digest.
    pub(super) fn put_verified(&self, digest: &Digest, bytes: Bytes) {
        self.0.put(*digest, bytes);
    }

    pub(super) fn remove(&self, digest: &Digest) {
        self.0.remove(digest);
    }

    /// How well this memory does.
    pub fn stats(&self) -> CacheStats {
        self.0.stats()
    }
}
