//! Memory for chunks on their way from a file to a socket. It is used again, since new memory costs a page fault and
//! zeroing for every 4 KiB.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::CHUNK;

/// How many unused buffers are kept: 4 MiB.
const KEPT: usize = 16;

static UNUSED: Mutex<Vec<Box<[u8]>>> = Mutex::new(Vec::new());

/// Room for one chunk. It has whatever an earlier user left in it.
pub(super) struct Buffer {
    memory: Box<[u8]>,
    len: usize,
}

impl Buffer {
    /// Of `len` bytes, at most [`CHUNK`].
    pub(super) fn take(len: usize) -> Buffer {
        // The one that came back last is most likely in the processor's cache.
        let unused = unused().pop();
        Buffer { memory: unused.unwrap_or_else(|| vec![0; CHUNK].into()), len }
    }

    /// The buffer is used again once these bytes and their clones are dropped.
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
        if unused.len() < KEPT {
            unused.push(std::mem::take(&mut self.memory));
        }
    }
}

fn unused() -> MutexGuard<'static, Vec<Box<[u8]>>> {
    UNUSED.lock().unwrap_or_else(PoisonError::into_inner)
}
