//! Reserved disk space that lets the Raft log and the metadata store grow when the disk is full.
//!
//! The reserve is one preallocated file. It shrinks when the log or the metadata store runs out of space, and
//! is refilled when space is available. Blobs never use it: they are rejected long before the disk is full.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use parking_lot::Mutex;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

/// Size of the reserve in bytes.
pub const RESERVE_SIZE: u64 = 64 << 20;

/// The reserve of one directory.
#[derive(Debug)]
pub struct Reserve {
    file: Mutex<File>,
}

impl Reserve {
    /// Opens or creates the reserve file. If the disk is full, the file keeps its current size.
    pub fn open(path: &Path) -> io::Result<Reserve> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let reserve = Reserve { file: Mutex::new(file) };
        reserve.refill();
        Ok(reserve)
    }

    /// Releases `bytes` or more, up to the size of the reserve. Returns `false` if the reserve is exhausted.
    pub fn release(&self, bytes: u64) -> bool {
        let file = self.file.lock();
        let held = file.metadata().map(|meta| meta.len()).unwrap_or(0);
        if held == 0 {
            return false;
        }
        let left = held.saturating_sub(bytes.max(4 << 20));
        tracing::warn!(left, "disk is full, Raft log is using its reserved space");
        file.set_len(left).is_ok()
    }

    /// Grows the reserve back to its full size if there is enough free space.
    pub fn refill(&self) {
        let file = self.file.lock();
        let held = file.metadata().map(|meta| meta.len()).unwrap_or(RESERVE_SIZE);
        // A failed attempt would briefly consume all free space and make other writes fail.
        let fits = fstatvfs(&*file).map_or(true, |disk| {
            disk.f_blocks == 0
                || disk.f_bfree.saturating_mul(disk.f_frsize) >= RESERVE_SIZE.saturating_sub(held)
        });
        if held < RESERVE_SIZE && fits && fallocate(&*file, FallocateFlags::empty(), 0, RESERVE_SIZE).is_err()
        {
            // Release the partial allocation.
            let _ = file.set_len(held);
        }
    }
}
