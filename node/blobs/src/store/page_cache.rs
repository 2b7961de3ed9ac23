//! Keeps large blobs that are only being transferred out of the page cache.
//!
//! A push of gigabytes would evict the data being pulled, on every node that receives a replica. Reused pages
//! are also much cheaper than fresh ones, especially on a virtual machine. The cost is that the first pull of
//! such a blob reads from disk.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;

use rustix::fs::{Advice, fadvise};

/// The length of a blob's prefix that stays in the page cache. Most layers are smaller.
pub(super) const RETAINED_PREFIX: u64 = 64 << 20;
/// The kernel evicts only whole runs of pages, which may be this long and may start before a range.
const PAGE_RUN: u64 = 2 << 20;

/// Advises the kernel to evict `bytes` of a blob's file, except for the first [`RETAINED_PREFIX`]. Dirty pages
/// are kept. Blocks.
pub(super) fn release(file: &File, bytes: Range<u64>) {
    let from = (bytes.start / PAGE_RUN * PAGE_RUN).max(RETAINED_PREFIX);
    if let Some(length) = NonZeroU64::new(bytes.end.saturating_sub(from)) {
        // The call is only advisory, so errors are ignored.
        let _ = fadvise(file, from, Some(length), Advice::DontNeed);
    }
}
