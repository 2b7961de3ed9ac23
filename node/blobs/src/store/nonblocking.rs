//! File access that the kernel can serve from its caches, and that therefore needs no blocking thread.
//!
//! `None` means that the caller must use the blocking path: disk I/O is needed, an error occurred, or the kernel
//! or file system does not support non-blocking access.

use std::fs::File;
use std::io::IoSliceMut;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::{ReadWriteFlags, preadv2};

/// Opens a file for reading.
pub(super) fn open(path: &Path) -> Option<File> {
    may_try()?;
    openat2(CWD, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::CACHED)
        .ok()
        .map(File::from)
}

/// Fills `into` with the data at `offset`.
pub(super) fn read(file: &File, into: &mut [u8], offset: u64) -> Option<()> {
    may_try()?;
    let read = preadv2(file, &mut [IoSliceMut::new(into)], offset, ReadWriteFlags::NOWAIT).ok()?;
    (read == into.len()).then_some(())
}

#[cfg(test)]
thread_local! {
    /// Makes this thread's next access block. On a fast disk, even reads of uncached files may never have to.
    pub(super) static BLOCK_NEXT: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

fn may_try() -> Option<()> {
    // The simulation must control the duration of every access.
    #[cfg(test)]
    if crate::simulation::scheduler::is_running() || BLOCK_NEXT.take() {
        return None;
    }
    Some(())
}
