//! Brings many written pages to the disk a few at a time, before the fsync that makes them durable.
//!
//! An fsync puts all of a file's pages into the disk's queue at once. A checkpoint of a large state has tens of thousands,
//! each at a place of its own. The log's next fsync would wait behind them, and with it every write and the answer to
//! every heartbeat.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

const PAGE: u64 = 4096;
/// So many pages are in the disk's queue at a time.
const PORTION: usize = 256;

/// The pages of one file that were written since its last fsync.
#[derive(Debug, Default)]
pub(super) struct Unsynced(Mutex<BTreeSet<u64>>);

impl Unsynced {
    pub(super) fn wrote(&self, offset: u64, bytes: usize) {
        self.pages().extend(offset / PAGE..(offset + bytes as u64).div_ceil(PAGE));
    }

    /// Writes all portions but the last, which is left to the fsync.
    ///
    /// # Errors
    /// As those of an fsync. The kernel may not report them again.
    pub(super) fn write_back(&self, file: &File) -> io::Result<()> {
        self.take_portions().into_iter().try_for_each(|bytes| write_and_wait(file, bytes))
    }

    fn take_portions(&self) -> Vec<Range<u64>> {
        let pages = std::mem::take(&mut *self.pages());
        let starts: Vec<u64> = pages.into_iter().step_by(PORTION).map(|page| page * PAGE).collect();
        starts.windows(2).map(|pair| pair[0]..pair[1]).collect()
    }

    fn pages(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `sync_file_range(2)`. It makes nothing durable. Where it is unknown or forbidden, the fsync does all.
#[allow(unsafe_code, reason = "neither the standard library nor rustix has this call")]
fn write_and_wait(file: &File, bytes: Range<u64>) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let (offset, length) = (bytes.start.cast_signed(), (bytes.end - bytes.start).cast_signed());
    // SAFETY: the call takes numbers only, and `file` is open while it is borrowed.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, flags) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::ENOSYS | libc::EPERM | libc::EINVAL | libc::EOPNOTSUPP | libc::EINTR) => Ok(()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_of_a_few_pages_is_left_to_its_fsync() {
        let unsynced = Unsynced::default();
        (0..3).for_each(|_| unsynced.wrote(0, PORTION * PAGE as usize));
        assert_eq!(unsynced.take_portions(), []);
    }

    #[test]
    fn no_portion_has_more_written_pages_than_the_queue_should() {
        let unsynced = Unsynced::default();
        let written: BTreeSet<u64> = (0..5000).map(|n| n * 7919 % 100_003 * PAGE).collect();
        written.iter().rev().for_each(|offset| unsynced.wrote(offset + 10, 100));
        let portions = unsynced.take_portions();
        let counts: Vec<usize> = portions.into_iter().map(|bytes| written.range(bytes).count()).collect();
        assert_eq!(counts, [PORTION; 5000 / PORTION]);
        assert_eq!(unsynced.take_portions(), [], "they are written once");
    }

    #[test]
    fn an_error_of_the_kernel_is_passed_on() {
        let unsynced = Unsynced::default();
        unsynced.wrote(0, 2 * PORTION * PAGE as usize);
        let no_file = File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().1));
        assert_eq!(unsynced.write_back(&no_file).unwrap_err().raw_os_error(), Some(libc::ESPIPE));
    }
}
