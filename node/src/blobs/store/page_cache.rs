//! Keeps large blobs that only pass through from filling the kernel's memory.
//!
//! A push of gigabytes would push out what is being pulled, on every node that gets a copy. And pages that are used again
//! cost much less than new ones, above all on a virtual machine. The price: the first pull of such a blob reads the disk.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;

use rustix::fs::{Advice, fadvise};

/// So many of a blob's first bytes stay in memory. Most layers are shorter.
pub(super) const KEPT: u64 = 64 << 20;
/// The kernel drops only whole runs of pages, which may be so long, and may begin before a range.
const RUN: u64 = 2 << 20;

/// Lets the kernel drop these bytes of a blob's file, but for the first [`KEPT`]. It keeps what is not on the disk yet.
/// Blocks.
pub(super) fn release(file: &File, bytes: Range<u64>) {
    let from = (bytes.start / RUN * RUN).max(KEPT);
    if let Some(length) = NonZeroU64::new(bytes.end.saturating_sub(from)) {
        // It is only advice.
        let _ = fadvise(file, from, Some(length), Advice::DontNeed);
    }
}
