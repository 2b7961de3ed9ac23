//! A pool of buffers for sending chunks from a file to a socket. Fresh memory would cost a page fault and
//! zeroing for every 4 KiB.
//!
//! A download keeps its buffer until the client has received the data. With many slow clients, downloads
//! therefore switch to smaller pieces.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::CHUNK;

/// The maximum number of pooled buffers, 4 MiB in total.
const POOL_SIZE: usize = 16;
/// The number of buffers in use, 32 MiB in total, above which downloads use pieces of [`SMALL_PIECE`] bytes.
const IN_USE_MAX: usize = 128;
pub(super) const SMALL_PIECE: usize = 64 << 10;

static UNUSED: Mutex<Vec<Box<[u8]>>> = Mutex::new(Vec::new());
static IN_USE: AtomicUsize = AtomicUsize::new(0);

/// Returns the maximum size of the next piece of a download.
pub(super) fn piece_max() -> usize {
    if IN_USE.load(Ordering::Relaxed) > IN_USE_MAX { SMALL_PIECE } else { CHUNK }
}

/// A buffer for one chunk. It may contain data from an earlier use.
pub(super) struct Buffer {
    memory: Box<[u8]>,
    len: usize,
}

impl Buffer {
    /// Takes a buffer of `len` bytes, at most [`CHUNK`].
    pub(super) fn take(len: usize) -> Buffer {
        // The most recently returned buffer is the most likely to be in the CPU cache.
        let unused = unused().pop();
        IN_USE.fetch_add(1, Ordering::Relaxed);
        Buffer { memory: unused.unwrap_or_else(|| vec![0; CHUNK].into()), len }
    }

    /// Converts the buffer to [`Bytes`]. It returns to the pool when all clones are dropped.
    pub(super) fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[..self.len]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[..self.len]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        IN_USE.fetch_sub(1, Ordering::Relaxed);
        let mut unused = unused();
        if unused.len() < POOL_SIZE {
            unused.push(std::mem::take(&mut self.memory));
        }
    }
}

fn unused() -> MutexGuard<'static, Vec<Box<[u8]>>> {
    UNUSED.lock()
}
