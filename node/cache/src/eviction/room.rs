//! Disk space accounting for cached blobs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use trow_blobs::store::Reserved;

use super::Watermarks;

/// A function that returns the file system's total and free bytes. Zeros mean unknown, which disables the limit.
pub type Disk = Arc<dyn Fn() -> (u64, u64) + Send + Sync>;

pub(super) struct Room {
    watermarks: Watermarks,
    disk: Disk,
    /// The bytes reserved for cached blobs that are being downloaded.
    reserved: Arc<AtomicU64>,
}

impl Room {
    pub(super) fn new(watermarks: Watermarks, disk: Disk) -> Room {
        Room { watermarks, disk, reserved: Arc::default() }
    }

    /// Reserves `bytes` if disk usage, including all reservations, stays within the high watermark.
    pub(super) fn reserve(&self, bytes: u64) -> Option<Reserved> {
        let (total, free) = (self.disk)();
        let (high, _) = self.watermarks.bytes(total);
        let used = total.saturating_sub(free);
        let fits = |reserved: u64| {
            let then = reserved.saturating_add(bytes);
            (total == 0 || used.saturating_add(then) <= high).then_some(then)
        };
        self.reserved.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).ok()?;
        Some(Reserved::of(&self.reserved, bytes))
    }

    /// Returns the number of bytes by which adding `bytes` would exceed the high watermark.
    pub(super) fn excess(&self, bytes: u64) -> u64 {
        let (total, free) = (self.disk)();
        let (high, _) = self.watermarks.bytes(total);
        if total == 0 { 0 } else { (total - free.min(total)).saturating_add(bytes).saturating_sub(high) }
    }

    /// Returns the number of bytes to evict to reach the low watermark or to fit `bytes`, whichever is greater.
    pub(super) fn to_evict(&self, bytes: u64) -> u64 {
        let (total, free) = (self.disk)();
        let (high, low) = self.watermarks.bytes(total);
        let arriving = bytes.saturating_add(self.reserved());
        total.saturating_sub(free).saturating_sub(low.min(high.saturating_sub(arriving)))
    }

    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }
}
