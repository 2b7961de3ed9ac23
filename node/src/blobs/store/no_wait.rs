//! Access to files that the kernel can answer from memory, and that needs no other thread therefore.
//!
//! None means "take the way that blocks": the disk is needed, something is wrong, or the kernel or the file system cannot
//! tell.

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

/// Fills `into` with the bytes from `offset` on.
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
    // A simulation must decide how long every access takes.
    #[cfg(test)]
    if crate::blobs::simulation::scheduler::is_running() || BLOCK_NEXT.take() {
        return None;
    }
    Some(())
}
