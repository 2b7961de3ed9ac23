//! A pool of buffers for sending chunks from a file to a socket. Fresh memory would cost a page fault and
//! zeroing for every 4 KiB.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::CHUNK;

/// The maximum number of pooled buffers, 4 MiB in total.
const POOL_SIZE: usize = 16;

static UNUSED: Mutex<Vec<Box<[u8]>>> = Mutex::new(Vec::new());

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
        let mut unused = unused();
        if unused.len() < POOL_SIZE {
            unused.push(std::mem::take(&mut self.memory));
        }
    }
}

fn unused() -> MutexGuard<'static, Vec<Box<[u8]>>> {
    UNUSED.lock().unwrap_or_else(PoisonError::into_inner)
}
