//! Per-digest locks, striped over [`STRIPES`] mutexes to save memory.
//!
//! Locks are taken only on blocking threads, where work runs to completion even if the request is cancelled. No
//! thread holds two locks, so they cannot deadlock.

use parking_lot::{Mutex, MutexGuard};
use trow_raft_types::Digest;

const STRIPES: usize = 4096;

pub(super) struct Locks(Vec<Mutex<()>>);

impl Locks {
    pub(super) fn new() -> Locks {
        Locks((0..STRIPES).map(|_| Mutex::new(())).collect())
    }

    /// Waits for the digest's lock.
    pub(super) fn lock(&self, digest: &Digest) -> MutexGuard<'_, ()> {
        // Avoid the first bytes, because the blobs of one directory are often processed together.
        let bytes = digest.as_bytes();
        let stripe = usize::from(u16::from_be_bytes([bytes[8], bytes[9]])) % STRIPES;
        self.0[stripe].lock()
    }
}
